//go:build !linux || !cgo

package serve

// tuneMalloc does nothing without glibc.
func tuneMalloc() {}
