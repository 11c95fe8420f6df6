// Package controller acts for the cluster while its node leads the metadata shard. It receives
// heartbeats, fences silent nodes, tracks the in-sync replicas and moves replicas. Which replica
// goes to which node is planned in package raftmeta, by functions of the metadata alone.
//
// The control loop and the usage survey run in separate goroutines, so that a slow node does not delay
// fencing.
//
// If a dead node returns after it was replaced, and stays up for five minutes, the cluster places replicas on it
// again.
package controller
