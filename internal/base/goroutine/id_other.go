//go:build !(amd64 || arm64) || !gc || purego

package goroutine

// Current returns the calling goroutine's ID.
func Current() ID { return fromStack() }
