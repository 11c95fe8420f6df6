package diskfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// lock locks one byte far beyond the end of the file, so that other programs can still read it. Pebble's lock, which
// earlier versions take, opens the file exclusively, and so mistakes any reader for an owner. The two exclude each other.
func lock(name string) (io.Closer, error) { return lockByte(name, windows.LOCKFILE_EXCLUSIVE_LOCK) }

// share takes a shared lock on an existing file.
func share(name string) (io.Closer, error) { return lockByte(name, 0) }

func lockByte(name string, mode uint32) (io.Closer, error) {
	f, err := os.Open(name) // a reader may deny write access to others
	if errors.Is(err, fs.ErrNotExist) && mode == windows.LOCKFILE_EXCLUSIVE_LOCK {
		f, err = os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	}
	if err == nil {
		flags := mode | windows.LOCKFILE_FAIL_IMMEDIATELY
		if err = windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, lockedByte()); err == nil {
			return lockedFile{f}, nil
		}
		err = errors.Join(&fs.PathError{Op: "lock", Path: name, Err: err}, f.Close())
	}
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return nil, syscall.EAGAIN
	}
	return nil, err
}

func lockedByte() *windows.Overlapped { return &windows.Overlapped{OffsetHigh: 1} }

type lockedFile struct{ f *os.File }

// Close unlocks the file first, because Windows may release the locks of a closed file late.
func (l lockedFile) Close() error {
	return errors.Join(windows.UnlockFileEx(windows.Handle(l.f.Fd()), 0, 1, 0, lockedByte()), l.f.Close())
}
