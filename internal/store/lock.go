package store

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// lockDirectory takes the directory for this Store. The error is ErrLocked if another has
// it, in this process or another.
func (s *Store) lockDirectory() (*pebble.Lock, error) {
	lock, err := pebble.LockDirectory(s.opts.Dir, locking(s.opts.FS))
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", s.opts.Dir, lockError(err))
	}
	return lock, nil
}

// LockFile makes a file, and the directories that it is in, and holds its lock until Close. The error is ErrLocked if
// another has it, in this process or another.
func LockFile(fsys FS, name string) (io.Closer, error) {
	if err := makeDir(fsys, fsys.PathDir(name)); err != nil {
		return nil, err
	}
	lock, err := locking(fsys).Lock(name)
	return lock, lockError(err)
}

func locking(fsys FS) FS {
	if vfs.Root(fsys) == vfs.Default {
		return lockFS{fsys}
	}
	return fsys
}

func lockError(err error) error {
	switch {
	case errors.Is(err, syscall.EAGAIN):
		return ErrLocked
	case errors.Is(err, syscall.ENOLCK), errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("its file system cannot lock files, which keeps a second process out: %w; "+
			"turn locks on where it is mounted, or use a directory on a local disk", err)
	}
	return err
}

// lockFS locks files for as long as they are open. Pebble's own lock on Unix is a record
// lock of the process: it is gone as soon as the process closes the file anywhere, as a
// backup does that reads the whole directory.
type lockFS struct{ vfs.FS }

// Lock returns syscall.EAGAIN if another has the lock.
func (lockFS) Lock(name string) (io.Closer, error) { return lock(name) }
