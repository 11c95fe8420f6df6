// Package share runs share partitions (KIP-932) at their partition's leader. It drives the state
// machine of package queue: it batches requests into steps, reads the log, stores the writes, expires
// locks and wakes waiting members by the Log's clock, and has dead letters moved.
//
// # Layers
//
//	Worker, Kafka listener, admin calls
//	   │  Leader, from engine.Queues.Share
//	Local ──▶ Manager: one goroutine for each share partition that has work
//	   │  Backend
//	store, or Raft
//
// A Manager loads a share partition at its first request. One step runs at a time, and the requests
// that arrive meanwhile share the next one, and so one write. No result is reported before that write
// is durable. If it fails, all requests of the step get its error, and the state is loaded again.
//
// # Long polls
//
// No call waits for records, so a member can divide one limit among many partitions. An Exchange that
// acquires nothing registers its Notify function, which is called once when another attempt may
// succeed. To serve a ShareFetch, call Exchange with the acknowledgements and the limits, wait for
// Notify or the deadline, and repeat without the acknowledgements. A ShareAcknowledge is an Exchange
// with MaxRecords 0, and closing a session is one with Leave.
//
// # Transactions
//
// engine.Committer.Commit calls Hold for each share partition, ends the holds atomically with the
// transaction as package queue describes, and calls Manager.Settle at the leader.
//
// # Backups
//
// Export serves a backup from the stored keys, without a Manager; see package backup.
//
// # Replication
//
// A replicated engine supplies a Backend whose Write proposes the step, and a Leader that forwards to
// the Local of the node that leads. It calls Manager.Unload when a node stops leading. Correctness does
// not depend on the timing of that call, because a Write with a stale sequence is rejected.
package share
