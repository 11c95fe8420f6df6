// Package replication replicates partitions and cluster metadata with Raft.
//
// This is a low-level package that most programs do not need: to run a cluster, use package leat.
// It is the only package that imports dragonboat, the multi-group Raft library.
//
// # Terms
//
// A shard is a Raft group. It replicates either a set of partitions or the cluster's metadata. A
// replica is one node's member of a shard. A Raft index is a position in a shard's Raft log, not a
// partition offset.
//
// A [Node] runs the replicas of one node. A [Transport] is the node's port for its peers. It
// carries Raft messages, Raft snapshots and calls (RPCs). Calls also work before the node has
// joined a cluster.
//
// # Wire protocol
//
// Both sides open a connection with the four bytes LEAT and a handshake that exchanges protocol
// version, cluster id and node id. Frames follow, with big-endian integers:
//
//	0 | body length u32 | CRC-32C of the body u32 | type u8 |
//	9 | the body ...
//
// With TLS, both sides first present a certificate from the cluster's CA (mTLS). A length above the
// limit closes the connection before any allocation, and memory for a body is allocated as the body
// arrives. A protocol violation closes only the offending connection.
//
// # Guarantees
//
// An acknowledged command is durable on a quorum, and every replica computes the same results in
// the same order. The Raft log is kept in the node's store, which writes an appended batch once, to
// the location that readers use. A lagging replica catches up from the log, with flow control, or
// from a Raft snapshot if the log has been compacted too far; see [Config.LogReaders].
//
// A disk failure, a corrupt file or a lost replica log fails the Node, not the process. A failed
// Node disconnects from its peers, which continue without it. Every call returns the cause, Close
// still works, and the disk keeps the state as of the failure. The exception is a violation of
// dragonboat's own invariants: dragonboat then panics on its own goroutines, which cannot be
// recovered and terminates the process.
//
// A replica that lost its log must never restart under its old id; a node that lost its disk gets
// new replica ids. A Node detects a lost log only when the leader contacts it, and by then it may
// have voted.
//
// Pending proposal bytes per shard, frames, connections and calls are all bounded. A proposal over
// the limit returns [ErrBusy] and is not proposed.
//
// # Process-wide state
//
// All Nodes in a process share dragonboat's loggers, and the settings that dragonboat reads from
// dragonboat-soft-settings.json in the working directory, if that file exists. Unless that file sets
// them, this package lowers InMemEntrySliceSize and MinEntrySliceFreeSize.
package replication
