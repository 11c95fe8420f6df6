// Package vitals is a cluster's health signal: it decides which nodes are sick, that is, alive but so far behind
// their peers that they would delay them. Other components read the [Signal], and move work away from those nodes.
//
// A [Monitor] samples its node once a second, which costs no I/O. Only when a sample looks bad does it probe the
// disk and exchange a [Status] with each peer, which then probes too. The rules are in judge.go. A node declares
// itself sick, except that its peers declare it flapping, since a node that crashes remembers nothing, and judge its
// contact with them; see contact.go.
//
// A node whose network is slow is only distant, and gives up nothing but its leaderships; see distance.go.
//
// All times are real, because a test's clock says nothing about a disk.
//
// The signal is advisory. Nodes may briefly disagree about it, and no guarantee depends on it.
package vitals
