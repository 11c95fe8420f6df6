// Package queues runs each share partition on the leader of its partition, and forwards the requests
// of other nodes there. Every request may be served twice.
//
// One goroutine unloads share partitions when their leadership ends. Others notify the workers that
// wait on other nodes.
//
// The jobs of a node that lost power or its network are delivered again after the queue's LockDuration. The wait
// restarts if the job's partition gets a new leader.
// If the queue has OrderByKey, the jobs of a restarted, killed or hung node are also redelivered only after LockDuration.
package queues
