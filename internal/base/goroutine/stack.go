package goroutine

import "runtime"

// GrowStack grows a new goroutine's stack in one step, to the size that a call of Pebble needs. Incremental growth copies a
// deeper stack each time, which can take a third of the CPU time of a short goroutine.
//
//go:noinline
func GrowStack() {
	var room [12 << 10]byte
	runtime.KeepAlive(&room)
}
