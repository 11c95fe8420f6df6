package diskfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base/openfiles"
)

// RetryFS retries transient errors; see openfiles.Waiter. It is layered under FailStopFS, which
// fails the store on the first error that it sees.
type RetryFS struct {
	vfs.FS
	Files *openfiles.Waiter
}

var _ vfs.FS = RetryFS{}

func (p RetryFS) open(name string, try func() (vfs.File, error)) (f vfs.File, err error) {
	err = p.Files.Do(name, func() (err error) { f, err = try(); return err })
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p RetryFS) openForWrite(name string, try func() (vfs.File, error)) (vfs.File, error) {
	f, err := p.open(name, try)
	if err != nil {
		return nil, err
	}
	return retryFile{f}, nil
}

// Create creates a file.
func (p RetryFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return p.openForWrite(name, func() (vfs.File, error) { return p.FS.Create(name, category) })
}

// ReuseForWrite recycles a file.
func (p RetryFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	first := true
	return p.openForWrite(newname, func() (vfs.File, error) {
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
func (p RetryFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.openForWrite(name, func() (vfs.File, error) { return p.FS.OpenReadWrite(name, category, opts...) })
}

// Open opens a file for reading. Pebble's file cache, which asks for random reads, keeps no scarce descriptor.
func (p RetryFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	try := func() (vfs.File, error) { return p.FS.Open(name, opts...) }
	f, err := p.open(name, try)
	if err == nil && slices.Contains(opts, vfs.RandomReadsOption) && f.Fd() != vfs.InvalidFd && openfiles.IsScarce(f.Fd()) {
		return newReopenedFile(f, func() (vfs.File, error) { return p.open(name, try) })
	}
	return f, err
}

// OpenDir opens a directory for syncing.
func (p RetryFS) OpenDir(name string) (vfs.File, error) {
	return p.openForWrite(name, func() (vfs.File, error) { return p.FS.OpenDir(name) })
}

// Lock locks a file.
func (p RetryFS) Lock(name string) (c io.Closer, err error) {
	err = p.Files.Do(name, func() (err error) { c, err = p.FS.Lock(name); return err })
	return c, err
}

// List lists a directory, which needs a file descriptor.
func (p RetryFS) List(dir string) (names []string, err error) {
	err = p.Files.Do(dir, func() (err error) { names, err = p.FS.List(dir); return err })
	return names, err
}

// Stat describes a file.
func (p RetryFS) Stat(name string) (info vfs.FileInfo, err error) {
	err = p.Files.Do(name, func() (err error) { info, err = p.FS.Stat(name); return err })
	return info, err
}

// RemoveAll removes a directory, which needs a file descriptor.
func (p RetryFS) RemoveAll(name string) error {
	return p.Files.Do(name, func() error { return p.FS.RemoveAll(name) })
}

// GetDiskUsage returns the disk usage. It wraps every error in vfs.ErrUnsupported, so that Pebble
// keeps its previous value instead of treating the error as a disk failure.
func (p RetryFS) GetDiskUsage(path string) (u vfs.DiskUsage, err error) {
	err = retryEINTR(func() (err error) { u, err = p.FS.GetDiskUsage(path); return err })
	if err != nil && !errors.Is(err, vfs.ErrUnsupported) {
		err = fmt.Errorf("%w: %w", vfs.ErrUnsupported, err)
	}
	return u, err
}

// Unwrap returns the underlying file system.
func (p RetryFS) Unwrap() vfs.FS { return p.FS }

// retryFile retries writes and fsyncs that are interrupted by a signal.
type retryFile struct{ vfs.File }

var _ vfs.File = retryFile{}

// maxEINTRRetries limits consecutive retries after EINTR. The Go runtime's own signals cause some
// interruptions; persistent EINTR is treated like any other error.
const maxEINTRRetries = 1000

func retryEINTR(try func() error) error {
	err := try()
	for n := 0; n < maxEINTRRetries && err != nil && errors.Is(err, syscall.EINTR); n++ {
		err = try()
	}
	return err
}

// Write appends to the file.
func (f retryFile) Write(p []byte) (n int, err error) {
	err = retryEINTR(func() error {
		m, err := f.File.Write(p[n:])
		n += m
		return err
	})
	return n, err
}

// WriteAt writes at an offset.
func (f retryFile) WriteAt(p []byte, at int64) (n int, err error) {
	err = retryEINTR(func() error {
		m, err := f.File.WriteAt(p[n:], at+int64(n))
		n += m
		return err
	})
	return n, err
}

// Sync makes the file durable.
func (f retryFile) Sync() error { return retryEINTR(f.File.Sync) }

// SyncData makes the data of the file durable.
func (f retryFile) SyncData() error { return retryEINTR(f.File.SyncData) }

// SyncTo starts syncing a prefix of the file.
func (f retryFile) SyncTo(length int64) (full bool, err error) {
	err = retryEINTR(func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, err
}
