// Package base defines the distinct integer types for offsets, indexes and IDs, so that higher
// layers cannot confuse them, and small primitives for time and concurrency: Clock, Backoff, Signal.
//
// It imports no other package of this module, and any package may import it.
package base
