//go:build unix

package openfiles

import "syscall"

// Limit returns the maximum number of files and connections that this process may have open.
func Limit() int {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil || uint64(l.Cur) > unlimited {
		return unlimited
	}
	return int(l.Cur)
}

// HasCapacity reports whether the newly accepted connection c leaves reserved descriptors free. The
// kernel assigns the lowest free descriptor, so its number indicates how many the whole process
// uses. HasCapacity returns true if c does not expose its descriptor.
func HasCapacity(c any, reserved int) bool {
	sc, ok := c.(syscall.Conn)
	if !ok {
		return true
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return true
	}
	hasCapacity := true
	if err := raw.Control(func(fd uintptr) { hasCapacity = int(fd) < Limit()-reserved }); err != nil {
		return true
	}
	return hasCapacity
}
