// Package appends sends batches to their partition leaders, and proposes them there. The batches of a
// partition stay in order, and each is acknowledged once a quorum has stored it. A call makes one
// attempt, and starts no goroutine.
package appends
