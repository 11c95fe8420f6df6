// Package replication makes a Log a node of a cluster, in which Raft replicates every partition.
//
// Set the field Cluster of [leat.Config] to a [*Config]. The rest of the program uses the Log as it would a standalone one:
//
//	log, err := leat.Open(ctx, leat.Config{Dir: "data", Cluster: &replication.Config{
//		NodeID:     1,
//		RaftAddr:   "10.0.0.1:7001",
//		ClientAddr: "10.0.0.1:9092",
//		Seeds:      map[uint64]string{1: "10.0.0.1:7001", 2: "10.0.0.2:7001", 3: "10.0.0.3:7001"},
//		TLS:        replication.TLSFiles("node.pem", "node.key", "ca.pem"),
//	}})
//
// Methods of the Log, such as [leat.Log.ClusterInfo] and [leat.Log.DrainNode], administer the cluster. [Recover] restores a
// quorum that is permanently lost. Package replicationtest runs a cluster in a test. The [cluster guide] has the details.
//
// Only a program that imports this package builds the Raft library, dragonboat. That needs a 64-bit platform, and [one
// particular commit] of the module github.com/cockroachdb/pebble. A program that only dials a cluster needs neither.
//
// [cluster guide]: https://github.com/leatlog/leat/blob/main/docs/how-to/cluster.md
// [one particular commit]: https://github.com/leatlog/leat/blob/main/docs/how-to/troubleshooting.md
package replication
