// Package produce implements the Producer. It collects records into per-partition batches
// (accumulator.go), stores the batches of many partitions together in a dispatch (dispatch.go), retries
// failed batches (retry.go), and reports the results (completion.go, callbacks.go).
package produce
