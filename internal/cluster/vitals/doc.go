// Package vitals is a cluster's health signal: it decides which nodes are sick, that is, alive but so far behind
// their peers that they would delay them. Other components read the [Signal], and move work away from those nodes.
//
// The signal is advisory. Nodes may briefly disagree about it, and no guarantee depends on it.
package vitals
