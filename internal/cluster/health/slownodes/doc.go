// Package slownodes decides which nodes are sick: alive, but so far behind their peers that they would delay them.
// Package eligibility says what a sick node gives up.
//
// # When a node is sick
//
// A [Monitor] samples its node once a second, which costs no I/O. Only when a sample looks bad does it time an fsync and
// exchange a [Status] with each peer, which then does the same. A node becomes sick in one of three ways:
//
//   - It finds that a majority of the nodes does much better. The symptoms are a slow disk, a starved process, lagging
//     replicas, and a full disk that has stopped its replication. A symptom must show in five samples in a row, or keep
//     returning. So a disk that stalls once for 4 s makes no node sick, but one that stalls for 7 s does. See self.go.
//   - Its peers find that their connections to it keep breaking or timing out. See contact.go.
//   - A peer has lost it as a leader three times. See flapping.go.
//
// The node then stays sick until it has had no symptom for 10 s. For a node that gets sick repeatedly, this wait grows to at
// most 10 minutes. See backoff.go.
//
// Each node combines its own verdicts with those of its peers; see verdicts.go. A majority must be left to do the work.
// Otherwise no node counts as sick. So none does while only two nodes are unfenced, as in a cluster of three with one node down.
//
// # Other verdicts
//
// A node whose network is slow is only distant; see distance.go. From round trips of 1 s it gets no turns, so its updates
// succeed only while no other node writes the row.
//
// If fsyncs take 250 ms or more on at least half of the nodes, the election and replication timeouts are extended;
// see stretch.go. Replication timeouts grow to at most 32 times their normal length. The longer election timeout delays the
// replacement of an unreachable leader. A change to the metadata, such as creating a topic, still fails after one
// minute, and must be retried.
//
// # Caveats
//
// A process that keeps being suspended can be reported as a slow disk or a cut link.
//
// On an overloaded link below about 1 Mbit/s, packets can queue for over 2 s. That delay causes repeated elections and
// ErrDeliveryTimeout. Shorten the link's packet queue, for example with Linux's fq_codel.
//
// All times are real, because a test's clock says nothing about a disk.
//
// The verdicts are advisory. Nodes may briefly disagree about them, and no guarantee depends on them.
package slownodes
