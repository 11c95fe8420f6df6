// Package cluster implements the engine of a Log that is a cluster node: replica management, leader
// tracking, and requests to other nodes.
package cluster
