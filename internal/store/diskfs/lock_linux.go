package diskfs

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// lockFile takes an open file description lock, which conflicts with the record lock that earlier
// versions of leat take.
func lockFile(f *os.File) error {
	err := setLock(f, unix.F_OFD_SETLK, unix.F_WRLCK)
	if errors.Is(err, unix.EINVAL) {
		return lockFileTwice(f)
	}
	return err
}

// lockFileTwice is the fallback for kernels without open file description locks, such as gVisor. It
// takes a flock lock, which is tied to the open file, and a record lock, which excludes earlier
// versions until this process reads the file.
func lockFileTwice(f *os.File) error {
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return err
	}
	return setLock(f, unix.F_SETLK, unix.F_WRLCK)
}

func shareFile(f *os.File) error {
	err := setLock(f, unix.F_OFD_SETLK, unix.F_RDLCK)
	if errors.Is(err, unix.EINVAL) {
		return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	}
	return err
}

func unlockFile(f *os.File) error {
	err := setLock(f, unix.F_OFD_SETLK, unix.F_UNLCK)
	if errors.Is(err, unix.EINVAL) {
		return unix.Flock(int(f.Fd()), unix.LOCK_UN) // closing the file releases the record lock
	}
	return err
}

// setLock sets a lock on the whole file.
func setLock(f *os.File, command int, kind int16) error {
	return unix.FcntlFlock(f.Fd(), command, &unix.Flock_t{Type: kind, Whence: io.SeekStart})
}
