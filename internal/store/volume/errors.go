package volume

import (
	"errors"
	"fmt"
	"runtime"
	"syscall"

	"github.com/leatlog/leat/internal/base"
)

// ErrDiskFull is matched by a *DiskFullError.
var ErrDiskFull = errors.New("disk full")

// DiskFullError rejects a write before any of it is stored.
type DiskFullError struct {
	Node        uint64 // 0 for the store that returns the error
	Dir         string
	FreeBytes   int64
	NeededBytes int64 // the free space at which the write is accepted
}

func (e *DiskFullError) Error() string {
	node := ""
	if e.Node != 0 {
		node = fmt.Sprintf(" on node %d", e.Node)
	}
	return fmt.Sprintf("%v: %s%s has %d bytes free and needs %d; delete topics or records, or enlarge the volume",
		ErrDiskFull, e.Dir, node, e.FreeBytes, e.NeededBytes)
}

// As makes errors.As find the public error.
func (e *DiskFullError) As(target any) bool { return base.AsPublic(new(*e), target) }

// Unwrap returns ErrDiskFull and syscall.ENOSPC.
func (e *DiskFullError) Unwrap() []error { return []error{ErrDiskFull, syscall.ENOSPC} }

// IsNoSpace reports whether an operation failed because a volume or a quota is exhausted.
func IsNoSpace(err error) bool {
	const handleDiskFull, diskFull, quotaExceeded = syscall.Errno(39), syscall.Errno(112), syscall.Errno(1295) // Windows' codes
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) ||
		runtime.GOOS == "windows" && (errors.Is(err, handleDiskFull) || errors.Is(err, diskFull) || errors.Is(err, quotaExceeded))
}
