package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/openfiles"
)

// spareFiles is the number of file descriptors that a store on the OS file system reserves. It
// covers a flush and two compactions, not counting their input sstables.
const spareFiles = 16

// retryFS retries transient errors; see openfiles.Waiter. It is layered under failStopFS, which
// fails the store on the first error that it sees.
type patientFS struct {
	vfs.FS
	files *openfiles.Waiter
}

var _ vfs.FS = patientFS{}

func (p patientFS) open(name string, try func() (vfs.File, error)) (f vfs.File, err error) {
	err = p.files.Do(name, func() (err error) { f, err = try(); return err })
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p patientFS) written(name string, try func() (vfs.File, error)) (vfs.File, error) {
	f, err := p.open(name, try)
	if err != nil {
		return nil, err
	}
	return patientFile{f}, nil
}

// Create creates a file.
func (p patientFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return p.written(name, func() (vfs.File, error) { return p.FS.Create(name, category) })
}

// ReuseForWrite recycles a file.
func (p patientFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	first := true
	return p.written(newname, func() (vfs.File, error) {
		if !first {
			// The failed attempt may already have renamed the file.
			if _, err := p.FS.Stat(oldname); errors.Is(err, fs.ErrNotExist) {
				return p.FS.OpenReadWrite(newname, category)
			}
		}
		first = false
		return p.FS.ReuseForWrite(oldname, newname, category)
	})
}

// OpenReadWrite opens a file for reading and writing.
func (p patientFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.written(name, func() (vfs.File, error) { return p.FS.OpenReadWrite(name, category, opts...) })
}

// Open opens a file for reading.
func (p patientFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.Open(name, opts...) })
}

// OpenDir opens a directory for syncing.
func (p patientFS) OpenDir(name string) (vfs.File, error) {
	return p.written(name, func() (vfs.File, error) { return p.FS.OpenDir(name) })
}

// Lock locks a file.
func (p patientFS) Lock(name string) (c io.Closer, err error) {
	err = p.files.Do(name, func() (err error) { c, err = p.FS.Lock(name); return err })
	return c, err
}

// List lists a directory, which needs a file descriptor.
func (p patientFS) List(dir string) (names []string, err error) {
	err = p.files.Do(dir, func() (err error) { names, err = p.FS.List(dir); return err })
	return names, err
}

// Stat describes a file.
func (p patientFS) Stat(name string) (info vfs.FileInfo, err error) {
	err = p.files.Do(name, func() (err error) { info, err = p.FS.Stat(name); return err })
	return info, err
}

// RemoveAll removes a directory, which needs a file descriptor.
func (p patientFS) RemoveAll(name string) error {
	return p.files.Do(name, func() error { return p.FS.RemoveAll(name) })
}

// GetDiskUsage returns the disk usage. It wraps every error in vfs.ErrUnsupported, so that Pebble
// keeps its previous value instead of treating the error as a disk failure.
func (p patientFS) GetDiskUsage(path string) (u vfs.DiskUsage, err error) {
	err = interrupted(func() (err error) { u, err = p.FS.GetDiskUsage(path); return err })
	if err != nil && !errors.Is(err, vfs.ErrUnsupported) {
		err = fmt.Errorf("%w: %w", vfs.ErrUnsupported, err)
	}
	return u, err
}

// Unwrap returns the underlying file system.
func (p patientFS) Unwrap() vfs.FS { return p.FS }

// retryFile retries writes and fsyncs that are interrupted by a signal.
type patientFile struct{ vfs.File }

var _ vfs.File = patientFile{}

// maxEINTRRetries limits consecutive retries after EINTR. The Go runtime's own signals cause some
// interruptions; persistent EINTR is treated like any other error.
const interruptions = 1000

func interrupted(try func() error) error {
	err := try()
	for n := 0; n < interruptions && err != nil && errors.Is(err, syscall.EINTR); n++ {
		err = try()
	}
	return err
}

// Write appends to the file.
func (f patientFile) Write(p []byte) (n int, err error) {
	err = interrupted(func() error {
		m, err := f.File.Write(p[n:])
		n += m
		return err
	})
	return n, err
}

// WriteAt writes at an offset.
func (f patientFile) WriteAt(p []byte, at int64) (n int, err error) {
	err = interrupted(func() error {
		m, err := f.File.WriteAt(p[n:], at+int64(n))
		n += m
		return err
	})
	return n, err
}

// Sync makes the file durable.
func (f patientFile) Sync() error { return interrupted(f.File.Sync) }

// SyncData makes the data of the file durable.
func (f patientFile) SyncData() error { return interrupted(f.File.SyncData) }

// SyncTo starts syncing a prefix of the file.
func (f patientFile) SyncTo(length int64) (full bool, err error) {
	err = interrupted(func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, err
}
