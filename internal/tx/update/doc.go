// Package update runs the transactions of a Log, with optimistic concurrency control.
//
// A Runner calls a function with a Tx (tx.go), which keeps its writes and its read set in a txbuf.Buffer. Each run
// of the function is an attempt (call.go). The engine commits the attempt atomically if nothing that it read has
// changed (commit.go); otherwise there is a conflict, and the function runs again.
//
// Concurrent first attempts share a commit; see package merge.
//
// After a conflict, a call waits for a turn for its rows (contention.go). Calls that wait for the same rows form a
// commit group, which shares one turn and one commit (group.go). Turns only make conflicts rare: validation alone
// makes transactions serializable.
//
// A function always runs on its caller's goroutine. Each commit group has one goroutine, which counts as a call of
// the Log. The root package converts the errors of this package for the program.
//
// If a call leaves its commit group before the commit, later calls in its partitions wait for the group (abandoned.go).
//
// A transaction deletes the expired rows that it finds (expiry.go). That keeps transactions serializable under any clock
// skew: one that read a live row can commit after the deadline, but never after the tombstone. A View, and a function that
// fails, write no tombstone. They can find a row expired that a running transaction still treats as live.
//
// In a cluster, a function's error is returned only after its reads have been validated, unless a method of its Tx has
// failed. If the reads cannot be validated, the call returns that cause instead. After a cancellation or Close, a one-phase
// commit in flight waits up to 250 ms for its outcome. A deadline ends it at once, except in a commit group.
//
// If a Kafka client's open transaction has written a row that your transaction uses, yours waits for it to end. On a
// standalone Log, a transaction that reads no rows does not wait.
//
// Partition.DeleteRecords causes no conflict, so a transaction that read a removed row still commits. Remove rows with
// Tx.Delete instead.
//
// A commit group runs up to 256 functions in order, and commits them together. A function gets a separate, slower commit
// if it scans, checks an expected offset, or calls GetRecord, Tx.Mark or Tx.Ack.
//
// In a cluster, Update waits up to 5 s for its writes to become visible on its own node.
//
// A one-phase commit that has a conflict stores nothing. A two-phase commit that has a conflict can leave aborted records,
// which read_committed consumers skip.
//
// Without a leader, a commit retries for up to 2 minutes, and then fails with context.DeadlineExceeded. The error also
// matches ErrOutcomeUnknown if a leader may have received the commit.
package update
