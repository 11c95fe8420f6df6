package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

const (
	reservePrefix = "RESERVE-"
	// reserveFiles is the number of files in a reserve of the largest size. They are released one
	// at a time, so that a program that keeps filling the volume cannot take all of it at once.
	reserveFiles = 32
)

// reserve is disk space that a store holds for when the volume is full: the empty files RESERVE-1 to
// RESERVE-n, with blocks allocated beyond their end. Nothing is written to them. They stay when the
// store closes, because the next Open needs space too.
type reserve struct {
	fs          FS
	dir         string
	fileBytes   int64
	files       int
	unsupported bool // the file system cannot preallocate
}

func (r *reserve) path(n int) string { return r.fs.PathJoin(r.dir, reservePrefix+strconv.Itoa(n)) }

func (r *reserve) bytes() int64 { return int64(r.files) * r.fileBytes }

// adopt takes over the files of an earlier Open, given the names in the directory.
func (r *reserve) adopt(names []string) {
	for _, name := range names {
		if digits, ok := strings.CutPrefix(name, reservePrefix); ok {
			if n, err := strconv.Atoi(digits); err == nil && n <= 2*reserveFiles {
				r.files = max(r.files, n)
			}
		}
	}
	// A copy of the directory has the files without their blocks.
	for n := 1; n <= r.files && r.fileBytes > 0; n++ {
		if r.allocate(n) != nil { // resize reports the error
			for r.files >= n && r.release() {
			}
		}
	}
}

// resize grows the reserve to target as far as free allows, or shrinks it if it is much larger. It returns
// the space that is free afterwards.
func (r *reserve) resize(target, free int64) (int64, error) {
	for r.bytes()-r.fileBytes >= target+target/4 && r.release() {
		free += r.fileBytes
	}
	for !r.unsupported && r.bytes() < target && free >= 2*r.fileBytes {
		r.files++
		if err := r.allocate(r.files); err != nil {
			r.release()
			if isNoSpace(err) {
				return 0, nil // a quota, which the free space does not show
			}
			r.unsupported = errors.Is(err, errors.ErrUnsupported)
			return free, err
		}
		free -= r.fileBytes
	}
	return free, nil
}

func (r *reserve) allocate(n int) error {
	f, err := r.fs.OpenReadWrite(r.path(n), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(f.Preallocate(0, r.fileBytes), f.Close())
}

// release removes one file, and reports whether it did.
func (r *reserve) release() bool {
	if r.files == 0 {
		return false
	}
	if err := r.fs.Remove(r.path(r.files)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	r.files--
	return true
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// WithReserve calls write, which changes files on the store's volume, and calls it again with more of
// the reserve released for as long as it fails for lack of space.
func (s *Store) WithReserve(write func() error) error { return s.volume.withReserve(false, write) }

// withReserve is Store.WithReserve. An optional write leaves what recovery needs, and fails with
// diskfs.ErrNoSpaceForTable.
func (v *volume) withReserve(optional bool, write func() error) error {
	for {
		err := write()
		if err == nil || !isNoSpace(err) {
			return err
		}
		v.mu.Lock()
		optional = optional && v.headroom > 0
		released := (!optional || v.reserve.bytes()-v.reserve.fileBytes >= v.state.Load().keep) && v.reserve.release()
		v.mu.Unlock()
		v.allowance.Store(-1)
		v.notify()
		switch {
		case released:
		case optional:
			return fmt.Errorf("%w: %w", diskfs.ErrNoSpaceForTable, err)
		default:
			return err
		}
	}
}

// reserveFS is layered under diskfs.FailStopFS. It retries operations that fail for lack of space
// after releasing part of the reserve. A failed fsync is not retried: the operating system may have
// dropped the data.
type reserveFS struct {
	vfs.FS
	v *volume
}

var _ vfs.FS = reserveFS{}

func (r reserveFS) open(name string, category vfs.DiskWriteCategory, try func() (vfs.File, error)) (f vfs.File, err error) {
	dir := r.PathDir(name)
	own, values := dir == r.PathJoin(r.v.dir), category == vlog.Category
	if !own && !values && category != stageCategory {
		return try() // a checkpoint
	}
	// Pebble handles a failed write of a compaction's table, but not of a blob file.
	optional := category == stageCategory || strings.HasSuffix(name, ".sst") && category != diskfs.FlushCategory
	if err := r.v.withReserve(optional, func() (err error) { f, err = try(); return err }); err != nil {
		return nil, err
	}
	return &reserveFile{File: f, v: r.v, optional: optional, admitted: values || isWALFile(name)}, nil
}

// Create creates a file.
func (r reserveFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return r.open(name, category, func() (vfs.File, error) { return r.FS.Create(name, category) })
}

// ReuseForWrite renames a file and opens it for writing.
func (r reserveFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return r.open(newname, category, func() (vfs.File, error) { return r.FS.ReuseForWrite(oldname, newname, category) })
}

// OpenReadWrite opens a file for reading and writing.
func (r reserveFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return r.open(name, category, func() (vfs.File, error) { return r.FS.OpenReadWrite(name, category, opts...) })
}

// MkdirAll creates a directory and its parents.
func (r reserveFS) MkdirAll(dir string, perm fs.FileMode) error {
	return r.v.withReserve(false, func() error { return r.FS.MkdirAll(dir, perm) })
}

// Rename renames a file.
func (r reserveFS) Rename(oldname, newname string) error {
	return r.v.withReserve(false, func() error { return r.FS.Rename(oldname, newname) })
}

// Link creates a hard link.
func (r reserveFS) Link(oldname, newname string) error {
	return r.v.withReserve(false, func() error { return r.FS.Link(oldname, newname) })
}

// Unwrap returns the underlying file system.
func (r reserveFS) Unwrap() vfs.FS { return r.FS }

type reserveFile struct {
	vfs.File
	v        *volume
	optional bool
	admitted bool // admitted bytes are written to this file first
}

var _ vfs.File = (*reserveFile)(nil)

// Write appends to the file.
func (f *reserveFile) Write(p []byte) (n int, err error) {
	err = f.v.withReserve(f.optional, func() error {
		m, err := f.File.Write(p[n:])
		n += m
		return err
	})
	if f.admitted {
		f.v.written(int64(n))
	}
	return n, err
}

// WriteAt writes at an offset.
func (f *reserveFile) WriteAt(p []byte, at int64) (n int, err error) {
	err = f.v.withReserve(f.optional, func() error {
		m, err := f.File.WriteAt(p[n:], at+int64(n))
		n += m
		return err
	})
	return n, err
}

// Preallocate allocates space ahead of the writes, unless the volume is full.
func (f *reserveFile) Preallocate(offset, length int64) error {
	if f.v.state.Load().full != nil {
		return nil
	}
	return f.File.Preallocate(offset, length)
}
