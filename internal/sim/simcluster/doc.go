// Package simcluster runs a cluster in one process, on simulated machines: each node has an
// in-memory disk, and all share a simulated network. It implements replicationtest.Cluster, and gives
// leat's own tests access to the disks, the network and the errors that leattest turns into t.Fatal.
//
// A method that is given an unknown node ID, or that fails and returns no error, calls t.Fatal.
// Methods are safe for concurrent use, except that calls that stop and start the same node must not
// overlap. Killed Logs are closed in the background; the test's cleanup waits for them.
package simcluster
