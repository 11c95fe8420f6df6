// Package availability checks that a sick node is no worse than a dead one.
//
// Every kind of workload runs on all three nodes of a cluster with default timeouts, a history of restarts, and jitter.
// One fault then begins, and later ends. The oracle requires that the operations of the healthy nodes, of Kafka
// clients and of a Log that has dialed the sick node are back to their normal latency within the fault's bound.
//
// The tests run on virtual time, so the bounds do not depend on the machine. Package torture checks the data under
// the same faults, except bulk load.
package availability
