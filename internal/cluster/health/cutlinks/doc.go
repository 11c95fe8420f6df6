// Package cutlinks finds cut links: pairs of nodes that cannot reach each other, although a third node reaches both.
//
// Raft keeps a leader at either end of such a link, since it has a quorum. But the other end can then neither
// write to that leader nor send it transaction markers, which blocks rows and consumers on all nodes. Leaders
// therefore move to the nodes with the fewest cut links.
//
// One rule covers links that are silent, very slow, or fail repeatedly. A sample of a link is bad if the peer responds
// much faster through a third node than directly (sample.go). Bad samples add up to a score, and at its limit the
// link counts as cut, until it has been healthy for 15 s, or longer if it has failed repeatedly (score.go).
// The nodes tell each other their findings with every probe (exchange.go).
//
// The same probes show how far away the peers are, and which of them respond late (contact.go).
//
// The result is advisory. Nodes may briefly disagree about it, and no guarantee depends on it.
package cutlinks
