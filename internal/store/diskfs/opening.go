package diskfs

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpeningFS hides from Pebble's Open the errors that the FailStopFS below it returns. The caller must check for a
// failure afterwards, and then close the database.
//
// Once Open has flushed the write-ahead log, a goroutine loads the statistics of the new sstables. A failing Open
// does not wait for that goroutine, which then panics on the closed file cache.
type OpeningFS struct {
	vfs.FS
	fail  func(error) error
	names atomic.Pointer[[]string] // nil after Opened
}

var _ vfs.FS = (*OpeningFS)(nil)

// NewOpeningFS wraps inner for a directory that names lists. fail must fail the store and freeze its file system.
func NewOpeningFS(inner vfs.FS, names []string, fail func(error) error) *OpeningFS {
	o := &OpeningFS{FS: inner, fail: fail}
	o.names.Store(&names)
	return o
}

// Opened ends the hiding of errors.
func (o *OpeningFS) Opened() { o.names.Store(nil) }

// Rename renames a file.
func (o *OpeningFS) Rename(oldname, newname string) error {
	err := o.FS.Rename(oldname, newname)
	if err != nil && o.names.Load() != nil {
		_ = o.fail(fmt.Errorf("renaming %s: %w", oldname, err))
		return nil
	}
	return err
}

// List lists a directory. It replaces a hidden error with the original listing.
func (o *OpeningFS) List(dir string) ([]string, error) {
	names, err := o.FS.List(dir)
	if original := o.names.Load(); err != nil && original != nil {
		_ = o.fail(fmt.Errorf("listing %s: %w", dir, err))
		return slices.Clone(*original), nil
	}
	return names, err
}

// Unwrap returns the underlying file system.
func (o *OpeningFS) Unwrap() vfs.FS { return o.FS }
