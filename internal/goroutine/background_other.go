//go:build !linux

package goroutine

// yieldThread does nothing: threads have no priority of their own.
func yieldThread() {}

// onMainThread does not matter where yieldThread does nothing.
func onMainThread() bool { return false }
