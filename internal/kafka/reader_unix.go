//go:build unix

package kafka

import (
	"errors"
	"syscall"
)

// canWait reports whether readNow is supported.
const canWait = true

// readNow reads from a non-blocking socket. again is true if no data is available yet.
func readNow(fd uintptr, p []byte) (n int, again bool, err error) {
	for {
		n, err = syscall.Read(int(fd), p)
		if !errors.Is(err, syscall.EINTR) {
			break
		}
	}
	if errors.Is(err, syscall.EAGAIN) {
		return 0, true, nil
	}
	return n, false, err
}
