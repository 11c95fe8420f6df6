//go:build unix

package main

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// watchReader returns a function that reports whether the pipe w still has a reader, which an idle
// command would not otherwise notice. It returns nil if w is not a pipe.
func watchReader(w io.Writer) func() bool {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return nil
	}
	return func() bool {
		fds := []unix.PollFd{{Fd: int32(f.Fd())}} // poll always reports errors and hangups
		n, err := unix.Poll(fds, 0)
		if errors.Is(err, unix.EINTR) {
			return true // checked again on the next call
		}
		return err != nil || n == 0 || fds[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0
	}
}
