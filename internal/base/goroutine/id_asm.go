//go:build (amd64 || arm64) && gc && !purego

package goroutine

// Current returns the calling goroutine's ID: the address of the runtime's descriptor, which never
// moves. The address is only compared, so the descriptor's layout does not matter.
func Current() ID
