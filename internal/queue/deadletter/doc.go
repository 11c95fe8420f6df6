// Package deadletter moves the jobs that have failed permanently to a dead letter topic, and redrives them.
//
// A dead letter is a record with the headers of KIP-1191, and usually a copy of its job (letter.go). [Mover.Move]
// produces it in the transaction that finishes the job in its queue. [Mover.Redrive] reads the dead letter topic as a
// share group of its own, and returns each job to its queue in the transaction that finishes its letter in that group.
// Both therefore take effect exactly once, even if they are interrupted.
//
// The package has no goroutines: package share calls Move at the leader of the job's partition.
package deadletter
