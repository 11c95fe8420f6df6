// Package produce implements the Producer. It collects records into per-partition batches
// (accumulator.go), stores the batches of many partitions together in a round (round.go), retries
// failed batches (retry.go), and reports the results (completion.go, callbacks.go). It also buffers
// the reads and writes of transactions (update.go, reads.go).
package produce
