package inuse

import (
	"errors"
	"runtime"
	"syscall"
)

// Windows' error codes.
const (
	accessDenied syscall.Errno = 5
	// sharingViolation is recognized on every platform, for simulated disks. On Unix the number is EPIPE, which no
	// operation on a file name returns.
	sharingViolation syscall.Errno = 32
	dirNotEmpty      syscall.Errno = 145
	deletePending    syscall.Errno = 303
)

// Is reports whether a removal or rename may have failed because a file is open. Windows reports some of these cases
// as denied access, so a lack of permission matches too.
func Is(err error) bool {
	return errors.Is(err, sharingViolation) ||
		runtime.GOOS == "windows" && (errors.Is(err, accessDenied) || errors.Is(err, dirNotEmpty) || errors.Is(err, deletePending))
}

// isExclusive reports whether a file could not be opened because another program does not share it.
func isExclusive(err error) bool { return errors.Is(err, sharingViolation) }
