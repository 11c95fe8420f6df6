package diskfs

import (
	"errors"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Locking returns fsys with locks that are tied to the open file, if it is the OS file system.
func Locking(fsys vfs.FS) vfs.FS {
	if vfs.Root(fsys) == vfs.Default {
		return lockFS{fsys}
	}
	return fsys
}

// lockFS ties a lock to the open file. On Unix, Pebble uses a per-process POSIX record lock, which
// is released when the process closes any descriptor of the file, for example during a backup that
// reads the whole directory.
type lockFS struct{ vfs.FS }

// Lock returns syscall.EAGAIN if the lock is already held.
func (lockFS) Lock(name string) (io.Closer, error) { return lock(name) }

// LockingDir is Locking for a lock file that stands for its directory. On Linux, the directory stays locked if the
// file is removed.
func LockingDir(fsys vfs.FS) vfs.FS {
	if vfs.Root(fsys) == vfs.Default {
		return dirLockFS{fsys}
	}
	return fsys
}

type dirLockFS struct{ vfs.FS }

// Lock returns syscall.EAGAIN if the file or its directory is already locked.
func (dirLockFS) Lock(name string) (io.Closer, error) { return lockWithDir(name) }

// ShareDir takes a lock that conflicts with that of LockingDir, but not with its own kind. It needs no write access. If
// the file is missing, only Linux locks anything. A file system other than that of the OS has only exclusive locks.
func ShareDir(fsys vfs.FS, name string) (io.Closer, error) {
	if vfs.Root(fsys) != vfs.Default {
		return fsys.Lock(name)
	}
	file, err := share(name)
	if errors.Is(err, fs.ErrNotExist) {
		file = io.NopCloser(nil)
	} else if err != nil {
		return nil, err
	}
	return shareParent(name, file)
}

// Holding returns fsys with a Lock method that returns a lock which is already held.
func Holding(fsys vfs.FS, held io.Closer) vfs.FS { return holdingFS{fsys, held} }

type holdingFS struct {
	vfs.FS
	held io.Closer
}

// Lock returns the held lock.
func (h holdingFS) Lock(string) (io.Closer, error) { return h.held, nil }
