package store

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// lockDirectory locks the directory for this Store. It returns ErrLocked if another Store, in any
// process, holds the lock.
func (s *Store) lockDirectory() (*pebble.Lock, error) {
	lock, err := pebble.LockDirectory(s.opts.Dir, diskfs.Locking(s.opts.FS))
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", s.opts.Dir, lockError(err))
	}
	return lock, nil
}

// LockFile creates a file and its parent directories, and locks the file until Close. It returns
// ErrLocked if the lock is already held, in any process.
func LockFile(fsys FS, name string) (io.Closer, error) {
	if err := diskfs.MakeDir(fsys, fsys.PathDir(name)); err != nil {
		return nil, err
	}
	lock, err := diskfs.Locking(fsys).Lock(name)
	return lock, lockError(err)
}

func lockError(err error) error {
	switch {
	case errors.Is(err, syscall.EAGAIN):
		return ErrLocked
	case errors.Is(err, syscall.ENOLCK), errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("file system cannot lock files, which is required to exclude other processes: %w; enable locking on "+
			"the mount, or use a directory on a local disk", err)
	}
	return err
}
