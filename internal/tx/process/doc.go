// Package process runs Log.Process: it calls a function for each record of a group member, and commits the
// function's writes atomically with the record's offset.
//
// A Call (call.go) collects consecutive records into a chunk, which is one transaction (chunk.go). While one chunk
// commits, the next runs and sees its writes. A slow function does not delay the records before it (overdue.go).
// Records whose function reads nothing bypass the chunks (stream.go).
// After a conflict, the records of the chunk run again in ever smaller chunks (rerun.go). A Policy decides whether
// a record whose function fails is retried, becomes a dead letter, or ends the Call (policy.go, failure.go).
//
// The function always runs on the goroutine of Run. Each commit and each backoff has a goroutine, which Run
// waits for.
//
// While earlier records are uncommitted, any scan can fail. So can GetRecord or ExpectRow on a row that was written for
// one of those records. Process then commits the earlier records and runs the function again. For throughput, prefer GetTx.
//
// Process returns ErrInCallback if it is called from a callback or hook of the Log, such as a producer's callback.
//
// # Chunks
//
// A chunk collects records for chunkTime, or until no record is left. While the previous chunk commits, it may grow to
// 5,000 rows read, or to three quarters of a commit's size limits, but at least to chunkBytes. A scan ends that overlap.
// The offsets of the previous chunk's rows are known by the time the next chunk commits, and are validated like any others.
//
// A record's commit starts within 25 ms after its call has returned and the previous commit has ended. There are two
// exceptions. Calls never overlap, so a record that must run again waits for the running call. And no commit starts while
// the running call is blocked inside a method of its Tx.
//
// If a call blocks while finished records are held, a timer suspends its Tx and commits the chunk up to a savepoint. A call
// that had not used its Tx gets a new snapshot. Any other call keeps its snapshot and depends on the chunk's reads. It may
// be rerun if the chunk wrote to a scanned range, to a partition with an expected offset, or to a partition that the read
// set tracks as a whole.
package process
