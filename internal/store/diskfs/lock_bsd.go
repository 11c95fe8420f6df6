//go:build darwin || dragonfly || freebsd || netbsd || openbsd

package diskfs

import (
	"os"
	"syscall"
)

// lockFile takes a flock lock. On these systems it conflicts with the record lock that earlier
// versions of leat take.
func lockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }

func shareFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) }

func unlockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
