//go:build !linux && !darwin && !dragonfly && !freebsd && !netbsd && !openbsd

package diskfs

import (
	"errors"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sharingViolation is Windows' ERROR_SHARING_VIOLATION.
const sharingViolation = syscall.Errno(32)

// lock uses Pebble's lock. On Windows it is tied to the open file, which is opened exclusively.
func lock(name string) (io.Closer, error) {
	l, err := vfs.Default.Lock(name)
	if errors.Is(err, sharingViolation) {
		err = syscall.EAGAIN
	}
	return l, err
}
