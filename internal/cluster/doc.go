// Package cluster is the engine of a Log that is a cluster node. Node wires a core and its components,
// which are the packages below this one, and starts and stops them in the order that lifecycle.go
// states.
//
// A component is constructed from the core and from lower components, and registers the calls that it
// serves. If it has goroutines, Start begins them, canceling the core ends them, and Wait waits for
// them.
//
// Several packages react to a node or a link that works badly. Packages slownodes, cutlinks and latepeers detect that, and package
// health collects their findings. Package eligibility decides from them what each node may do. Package leadership ranks the
// voters of a shard by that, and package replicas transfers the leadership.
package cluster
