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
package process
