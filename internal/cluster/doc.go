// Package cluster is the engine of a Log that is a cluster node. Node wires a core and its components,
// which are the packages below this one, and starts and stops them in the order that lifecycle.go
// states.
//
// A component is constructed from the core and from lower components, and registers the calls that it
// serves. If it has goroutines, Start begins them, canceling the core ends them, and Wait waits for
// them.
package cluster
