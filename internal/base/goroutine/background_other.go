//go:build !linux

package goroutine

// yieldThread does nothing: this platform has no per-thread nice value.
func yieldThread() {}

// onMainThread returns false; the result is irrelevant where yieldThread does nothing.
func onMainThread() bool { return false }
