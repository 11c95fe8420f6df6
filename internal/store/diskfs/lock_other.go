//go:build !linux && !darwin && !dragonfly && !freebsd && !netbsd && !openbsd && !windows

package diskfs

import (
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// lock uses Pebble's lock.
func lock(name string) (io.Closer, error) { return vfs.Default.Lock(name) }

func share(string) (io.Closer, error) { return nil, errors.ErrUnsupported }
