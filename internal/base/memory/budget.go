package memory

import (
	"os"
	"runtime/debug"
)

// Budget is the memory of one Log, in bytes. The zero value is Default.
type Budget int64

const (
	// Min gives memtables their smallest size.
	Min Budget = 16 << 20
	// Default is the budget for which the components declare their sizes.
	Default Budget = 256 << 20
	// limitShare is the inverse of the part of a process's limit that a Log takes. Garbage can double it, and the rest
	// is the program's.
	limitShare = 4
)

// Resolve returns the configured budget, or if that is 0, the one for this process's GOMEMLIMIT and cgroup.
func Resolve(configured int64) Budget {
	if configured != 0 {
		return Budget(configured)
	}
	return forLimit(min(debug.SetMemoryLimit(-1), cgroupLimit(os.DirFS("/")))) // a negative value only reads the limit
}

func forLimit(bytes int64) Budget { return min(max(Budget(bytes/limitShare), Min), Default) }

// Scale returns the size of a buffer, given its size under the default budget. A larger budget does not increase it.
func (b Budget) Scale(bytes int) int {
	if b == 0 || b >= Default {
		return bytes
	}
	return int(int64(bytes) * int64(b) / int64(Default))
}

// Surplus returns the part of the budget above Default, which is for the block cache.
func (b Budget) Surplus() int64 { return int64(max(b-Default, 0)) }
