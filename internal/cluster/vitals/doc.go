// Package vitals is a cluster's health signal: it decides which nodes are sick, that is, alive but so far behind
// their peers that they would delay them. Other components read the [Signal], and move work away from those nodes.
//
// A [Monitor] samples its node once a second, which costs no I/O. Only when a sample looks bad does it probe the
// disk and exchange a [Status] with each peer, which then probes too. The rules are in judge.go. A node declares
// itself sick, except that its peers declare it flapping, since a node that crashes remembers nothing, and judge its
// contact with them; see contact.go.
//
// A node whose network is slow is only distant, and gives up nothing but its leaderships; see distance.go.
// From round trips of 1 s it gets no turns, so its updates succeed only while no other node writes the row.
//
// # What a sick node gives up
//
//   - Its leaderships move to healthy replicas, unless a link between those replicas is silent.
//   - Its group members keep only the topics that no member on a healthy node subscribes to.
//   - Its updates and table reads go to the leader, and its consumers read from another replica.
//   - Its workers ask for jobs late, and so get only the jobs that other workers leave.
//   - Metadata changes wait only briefly for it, so it may serve older metadata.
//   - Ready on other nodes ignores the shards that need its vote.
//
// # Hung disks
//
// A disk hangs once an fsync has taken [Signal.HangTime]. Its node receives new replicas only if no other node can take
// them, and moves to it are redirected after one SessionTimeout. After three SessionTimeouts the controller ignores
// its heartbeats, and so fences it, unless the metadata quorum needs it.
//
// If a hang lasts about 36 s, the node is declared down until its disk responds.
//
// # Recovery
//
// A node gets its work back after 10 s without a symptom. For a node that gets sick repeatedly, this wait grows to at
// most 10 minutes.
//
// # Slow links
//
// If nodes A and B both reach C, and the link between A and B is cut, is very slow or keeps failing, C takes over the
// partitions that A and B lead.
//
// On an overloaded link below about 1 Mbit/s, packets can queue for over 2 s. That delay causes repeated elections and
// ErrDeliveryTimeout. Shorten the link's packet queue, for example with Linux's fq_codel.
//
// # Slow disks on all nodes
//
// A node counts as sick only if most nodes are healthy, so never in a cluster of two.
//
// If fsyncs take 250 ms or more on at least half of the nodes, the election and replication timeouts are extended.
// Replication timeouts grow to at most 32 times their normal length. The longer election timeout delays the
// replacement of an unreachable leader. A change to the metadata, such as creating a topic, still fails after one
// minute, and must be retried.
//
// # Caveats
//
// A process that keeps being suspended can be reported as a slow disk or a cut link.
//
// All times are real, because a test's clock says nothing about a disk.
//
// The signal is advisory. Nodes may briefly disagree about it, and no guarantee depends on it.
package vitals
