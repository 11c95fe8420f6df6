//go:build !unix

package openfiles

// Limit returns the maximum number of files and connections that this process may have open.
func Limit() int { return unlimited }

// HasCapacity reports whether a newly accepted connection can be kept. On this platform it always
// returns true.
func HasCapacity(any, int) bool { return true }
