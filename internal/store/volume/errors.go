package volume

import (
	"errors"
	"runtime"
	"syscall"
)

// IsNoSpace reports whether an operation failed because a volume or a quota is exhausted.
func IsNoSpace(err error) bool {
	const handleDiskFull, diskFull, quotaExceeded = syscall.Errno(39), syscall.Errno(112), syscall.Errno(1295) // Windows' codes
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) ||
		runtime.GOOS == "windows" && (errors.Is(err, handleDiskFull) || errors.Is(err, diskFull) || errors.Is(err, quotaExceeded))
}
