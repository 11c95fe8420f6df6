// Package multiraft replicates partitions and cluster metadata with Raft.
//
// Its API may change in any release. To run a cluster, use package leat.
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
// # Elections on slow disks and links
//
// Raft takes silence for a failure. A follower campaigns if it has not heard from its leader for an election timeout,
// and a leader steps down if it has not heard from a quorum. In dragonboat that timeout is fixed, and a replica sends
// neither heartbeats nor votes during a save, which is a write of its Raft log with an fsync. Suppose that the timeout
// is 0.5 s and every fsync takes 1.5 s. Each leader is then deposed during its first save, and each election ends
// before the votes arrive. A saturated link also deposes healthy leaders, because their heartbeats wait behind entries.
//
// A longer fixed timeout would slow every failover, and dragonboat has no call that changes the timeout of a running
// replica. A patched copy of dragonboat would need far less code, but dragonboat is kept as an unmodified dependency.
// Instead, each Node has a pacer (pacer.go), which times the saves and sees the incoming Raft messages. While a timeout
// should last longer, the pacer gives the local replica one of these messages at every tick:
//
//   - A follower or candidate gets the request for its last vote again. It grants the same vote again, which restarts
//     its election timer.
//   - A leader gets an empty response from each follower that has responded recently, and so still counts a quorum.
//   - A follower gets a heartbeat in its leader's name, if the real one may be waiting behind entries.
//
// None of these messages changes a term, a vote or a log, or confirms a read. The pacer also delays and drops some
// messages, which Raft tolerates. It can therefore delay an election, but cannot affect safety.
//
// The pacer extends a timeout in three cases:
//
//   - This node's disk is slow. The extension is four times the slowest recent save, because a request and its response
//     can wait for two saves on each node. Nodes with fast disks keep the short timeout, so they replace a slow or dead
//     leader as quickly as ever. A save that takes several timeouts counts as a hang, and extends nothing
//     (pacer_disks.go).
//   - Elections keep failing, for example because a healthy candidate needs the vote of a slow node. The extension grows
//     with each failure. A slow voter also reports the duration of its saves, so that the second election waits long
//     enough.
//   - A large frame is arriving slowly from a node, which shows that the node is alive (pacer_trickle.go).
//
// Two more rules let an election succeed on slow disks. Two replicas that ask for pre-votes at the same time would
// grant each other's request and split the vote, so the one with the higher id yields (pacer_ties.go). And a message
// that begins a term is held back until a slow save ends, because the ticks that queue up during the save would
// otherwise end the new election at once (pacer_postpone.go).
//
// The pacer depends on which messages restart dragonboat's timers, and its rules depend on each other. It is frozen: it
// gets fixes, but no further rules.
//
// # Process-wide state
//
// All Nodes in a process share dragonboat's loggers, and the settings that dragonboat reads from
// dragonboat-soft-settings.json in the working directory, if that file exists. Unless that file sets
// them, this package lowers InMemEntrySliceSize and MinEntrySliceFreeSize.
package multiraft
