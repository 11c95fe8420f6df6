package diskfs

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// lockWithDir locks a file, and then its directory if the file system supports that.
//
// A directory cannot be opened for writing, so each owner takes a read lock and looks for another. An exclusive flock
// lock would conflict with a program that locks the directory itself.
func lockWithDir(name string) (io.Closer, error) {
	file, err := lock(name)
	if err != nil {
		return nil, err
	}
	return lockParent(name, file, 0)
}

// shareParent locks only the directory's first byte, and ignores other locks of that byte. A writer locks and checks all bytes.
func shareParent(name string, file io.Closer) (io.Closer, error) { return lockParent(name, file, 1) }

// lockParent adds the directory's lock to that of a file in it, which it closes after an error.
func lockParent(name string, file io.Closer, sharedBytes int64) (io.Closer, error) {
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if unix.FcntlFlock(dir.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Whence: io.SeekStart, Len: sharedBytes}) != nil {
		_ = dir.Close() // nothing was written
		return file, nil
	}
	both := dirLock{openFile{dir}, file}
	other := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart, Start: sharedBytes}
	if unix.FcntlFlock(dir.Fd(), unix.F_OFD_GETLK, &other) == nil && other.Type != unix.F_UNLCK {
		return nil, errors.Join(&os.PathError{Op: "lock", Path: dir.Name(), Err: unix.EAGAIN}, both.Close())
	}
	return both, nil
}

type dirLock struct{ dir, file io.Closer }

// Close unlocks the directory first, so that the next owner of the file finds it unlocked.
func (l dirLock) Close() error { return errors.Join(l.dir.Close(), l.file.Close()) }
