package integrity

import (
	"fmt"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// Remedy ends the error for a directory that cannot be opened.
const Remedy = "put an intact copy of the file back, or move the directory aside and restore a backup; with an empty directory, " +
	"a Log restores itself from its bucket and a cluster node from the other replicas " +
	"(docs/how-to/disaster-recovery.md, \"Corrupt files\")"

// corrupt returns the error for a file that has failed verification.
func corrupt(file any, format string, args ...any) error {
	return fmt.Errorf("%w: %v %w; nothing was changed: %s", storetype.ErrCorrupt, file, fmt.Errorf(format, args...), Remedy)
}

// DamagedError reports sstables or blob files without which a store cannot open. It matches ErrCorrupt.
type DamagedError struct {
	Files []string // base names
	// Incomplete means that the files are missing or have the wrong size, as in an incomplete copy of the directory.
	Incomplete bool

	err error
}

func (e *DamagedError) Error() string { return e.err.Error() }
func (e *DamagedError) Unwrap() error { return e.err }
