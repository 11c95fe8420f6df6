// Package goroutine provides pprof labels for leat's goroutines, deadlock detection for calls made
// from user callbacks, an error for their panics, and low-priority background threads.
package goroutine
