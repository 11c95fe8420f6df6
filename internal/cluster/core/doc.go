// Package core holds what the components of a node share: the transport and Raft, the local metadata
// with its topics and partitions, the running replicas, and the known leaders.
//
// It changes the metadata through the controller, dispatches the calls of other nodes, and routes
// requests to leaders. ReachLeader is the retry loop for those requests. No goroutine of the core
// outlives the call that started it; Hooks are its only calls to the components.
package core
