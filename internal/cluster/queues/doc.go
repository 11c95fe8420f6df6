// Package queues runs each share partition on the leader of its partition, and forwards the requests
// of other nodes there. Every request may be served twice.
//
// One goroutine unloads share partitions when their leadership ends. Others notify the workers that
// wait on other nodes.
package queues
