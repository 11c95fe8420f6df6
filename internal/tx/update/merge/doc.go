// Package merge stores the concurrent transactions of a Log with one commit, so that they share their batches, their
// request and their Raft entry.
//
// Transactions meet in a lane, which is one shard and at most one worker's share partition. Those that are ready at the
// same time are gathered by the first of them, whose goroutine also runs the commit. No function runs here.
//
// The callers cannot tell. The merged commit makes one attempt. If that is rejected, for any reason, nothing is stored and
// each caller commits alone, so it gets its own conflict, error and retries. A caller whose deadline leaves no time for that
// is not merged.
//
// The commit ends with the first context of its callers, so the engine treats that caller as if it were alone: it
// returns in time, and its transaction cannot overtake a later one. If the outcome is then unknown, the other callers
// wait for it.
//
// Only transactions of up to 16 KiB and 32 rows are merged. A transaction is not merged if it scans a table, calls Tx.Mark
// or Tx.ExpectPartition, or spans several shards of a cluster.
package merge
