// Package onephase commits an update whose partitions share a shard as one Raft entry, a storetype.ShardCommit.
//
// The Sender on the caller's node passes the commit to the shard's Leader, in one RPC if that is another node.
// The Leader stores a hold for the jobs that the update acknowledges, has the group coordinator add the
// offsets, and proposes the entry. Every replica then validates it, and stores all of it or nothing.
//
// # Outcomes
//
// Only the receipt that the shard stores for a commit is final. Once a copy of the commit may be in the log, the
// Sender resends it until a receipt arrives, and a Leader that rejects it proposes an abort instead of
// responding. Whichever entry comes first decides the commit. Until a copy may be in the log, every error
// is definite.
//
// If the caller leaves first, the Sender sends an abort instead of further copies. Until that has a receipt, the
// node's later commits and reads in the shard wait; see core.Abandoned. A copy that is delayed in the network
// expires with its call; see multiraft.CallHandler.
//
// # Goroutines
//
// A commit with acknowledgements runs in a goroutine of the Leader, which ends its holds even if the
// caller has left. The abort of an abandoned commit has a goroutine too. Leader.Wait waits for both.
package onephase
