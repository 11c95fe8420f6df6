package volume

import (
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

// StageCategory is the disk write category of the sstables of an incoming Raft snapshot, whose
// writes may fail for lack of space.
const StageCategory vfs.DiskWriteCategory = "raft-stage"

// reserveFS is layered under diskfs.FailStopFS. It retries operations that fail for lack of space
// after releasing part of the reserve. A failed fsync is not retried: the operating system may have
// dropped the data.
type reserveFS struct {
	vfs.FS
	v *Volume
}

var _ vfs.FS = reserveFS{}

func (r reserveFS) open(name string, category vfs.DiskWriteCategory, try func() (vfs.File, error)) (f vfs.File, err error) {
	dir := r.PathDir(name)
	own, values := dir == r.PathJoin(r.v.dir), category == vlog.Category
	if !own && !values && category != StageCategory {
		return try() // a checkpoint
	}
	optional := category == StageCategory || diskfs.IsTable(name) && category != diskfs.FlushCategory
	if err := r.v.withReserve(optional, func() (err error) { f, err = try(); return err }); err != nil {
		return nil, err
	}
	f = &reserveFile{File: f, v: r.v, optional: optional, admitted: values || isWALFile(name)}
	if optional && own {
		f = &outputFile{File: f, v: r.v, blob: strings.HasSuffix(name, ".blob"), abandonedBefore: r.v.abandonedBlobs.Load()}
	}
	return f, nil
}

// ReserveFS returns fsys with the reserve as a fallback for its writes.
func (v *Volume) ReserveFS(fsys vfs.FS) vfs.FS { return reserveFS{fsys, v} }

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

// Remove removes a file.
func (r reserveFS) Remove(name string) error {
	if r.v.compaction.used.Load() > 0 && diskfs.IsTable(name) {
		if info, err := r.Stat(name); err == nil { // otherwise the removal fails too
			defer r.v.compaction.use(-info.Size())
		}
	}
	return r.FS.Remove(name)
}

// Link creates a hard link.
func (r reserveFS) Link(oldname, newname string) error {
	return r.v.withReserve(false, func() error { return r.FS.Link(oldname, newname) })
}

// Unwrap returns the underlying file system.
func (r reserveFS) Unwrap() vfs.FS { return r.FS }

type reserveFile struct {
	vfs.File
	v        *Volume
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
	if f.v.state.Load().Full != nil {
		return nil
	}
	return f.File.Preallocate(offset, length)
}
