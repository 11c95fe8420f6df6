// Package offload lets a call return when its context ends, although its disk hangs.
//
// A system call cannot be interrupted, and a write cannot be taken back. So the operation runs on another goroutine,
// and always runs to its end. Its caller waits for a grace period beyond the end of the context, so that a working disk
// still gives a known outcome. After that the operation is abandoned, and its outcome is unknown.
//
// The grace periods are real time, since a test's clock may be stopped.
package offload
