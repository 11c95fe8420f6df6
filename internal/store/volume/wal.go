package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/inuse"
)

// emptyWALName is the name of an empty file until it replaces a file of the write-ahead log.
const emptyWALName = "EMPTY-WAL"

func isWALFile(path string) bool { return strings.HasSuffix(path, ".log") && isNumbered(path) }

// isNumbered reports whether a file is named like Pebble's. The program may keep others, such as app.log, in the directory.
func isNumbered(path string) bool {
	_, err := strconv.ParseUint(strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)), 10, 64)
	return err == nil
}

// WAL limits the space that Pebble's write-ahead log takes. All methods may be called concurrently.
type WAL struct {
	fs *walFS
	v  *Volume
	// rotated is Volume.logged when the newest file began, and flushing when the running flush's last
	// memtable ended.
	rotated, flushing atomic.Int64
	shrunk            atomic.Int64  // Volume.logged at the last Shrink or Erase
	newest            atomic.Uint64 // the number of the newest file
}

// NewWAL returns the WAL of a database on fsys.
func NewWAL(v *Volume, fsys vfs.FS) *WAL {
	return &WAL{fs: &walFS{FS: fsys, emptied: make(map[string]struct{})}, v: v}
}

// FS returns the file system that Pebble must use.
func (w *WAL) FS() vfs.FS { return logStepFS{w.fs, w.v} }

// Created records that Pebble has begun a file. With FlushBegan and FlushEnded, it tracks how much of
// the log is not flushed yet.
func (w *WAL) Created(number uint64) {
	w.newest.Store(number)
	w.rotated.Store(w.Written())
}

// FlushBegan records the start of a flush.
func (w *WAL) FlushBegan() { w.flushing.Store(w.rotated.Load()) }

// FlushEnded records the end of a flush.
func (w *WAL) FlushEnded() { w.v.flushed.Store(w.flushing.Load()) }

// Written returns the bytes written to the log since Open.
func (w *WAL) Written() int64 { return w.v.logged.Load() }

// Shrinkable returns the bytes written since the last Shrink, which bound what the next can free.
func (w *WAL) Shrinkable() int64 { return w.Written() - w.shrunk.Load() }

// Shrink frees the space of the log, given a function that flushes the memtables. It takes two passes,
// because the flush of the first reuses a file that is not empty yet.
func (w *WAL) Shrink(flush func() error) error {
	before := w.shrunk.Swap(w.Written())
	if _, err := w.emptyFiles(flush); err != nil {
		return err
	}
	skipped, err := w.emptyFiles(flush)
	if skipped {
		w.shrunk.Store(before) // still shrinkable
	}
	return err
}

// Erase is like Shrink, but also beside writes leaves no byte that was logged before the call. inUse reports that it has had
// to skip a file.
func (w *WAL) Erase(flush func() error) (inUse bool, err error) {
	w.fs.erasing.Add(1)
	defer w.fs.erasing.Add(-1)
	written := w.Written()
	inUse, err = w.emptyFiles(flush)
	if err != nil {
		return false, err
	}
	if !inUse {
		w.shrunk.Store(written)
	}
	return inUse, diskfs.SyncDir(w.fs, w.v.dir)
}

// emptyFiles flushes, which makes every existing file of the log obsolete, and empties those files.
// It skips those that are in use.
func (w *WAL) emptyFiles(flush func() error) (skipped bool, err error) {
	names, err := w.fs.List(w.v.dir)
	if err != nil {
		return false, err
	}
	if err := flush(); err != nil {
		return false, err
	}
	for _, name := range names {
		// The program may have begun a file such as 20261231.log since Open.
		if n, err := strconv.ParseUint(strings.TrimSuffix(name, ".log"), 10, 64); err == nil && n <= w.newest.Load() && name == fmt.Sprintf("%06d.log", n) {
			if err := w.fs.empty(w.fs.PathJoin(w.v.dir, name)); inuse.Is(err) {
				skipped = true
			} else if err != nil {
				return false, err
			}
		}
	}
	return skipped, nil
}

// DatabaseBytes returns the size of Pebble's files. Pebble counts emptied files at their former size.
func (w *WAL) DatabaseBytes(m *pebble.Metrics) uint64 {
	// Pebble v2.1.7 starts Local.LiveSize at zero on Open, so it wraps around when older blob files are deleted.
	bytes := m.DiskSpaceUsage() - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize
	return bytes - m.WAL.ObsoletePhysicalSize + min(m.WAL.ObsoletePhysicalSize, uint64(w.Shrinkable()))
}

// walFS can empty obsolete write-ahead log files, of which Pebble keeps five for recycling.
type walFS struct {
	vfs.FS
	erasing atomic.Int32 // while positive, no file is recycled with its contents

	mu      sync.Mutex // held while a file is emptied, reused or removed
	emptied map[string]struct{}
}

var _ vfs.FS = (*walFS)(nil)

// ReuseForWrite renames a file and opens it for writing.
func (w *walFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.emptied, oldname)
	if w.erasing.Load() > 0 {
		if err := w.FS.Remove(oldname); err != nil {
			return nil, err
		}
		return w.FS.Create(newname, category)
	}
	return w.FS.ReuseForWrite(oldname, newname, category)
}

// Remove removes a file.
func (w *walFS) Remove(name string) error {
	if isWALFile(name) {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.emptied, name)
	}
	return w.FS.Remove(name)
}

// Unwrap returns the underlying file system.
func (w *walFS) Unwrap() vfs.FS { return w.FS }

// empty replaces an obsolete file by an empty one. Pebble, and a checkpoint in progress, still find the name.
func (w *walFS) empty(name string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.emptied[name]; ok {
		return nil
	}
	if _, err := w.FS.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return nil // reused or removed since it was listed
	}
	temp := w.PathJoin(w.PathDir(name), emptyWALName)
	f, err := w.FS.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := w.FS.Rename(temp, name); err != nil {
		return err
	}
	w.emptied[name] = struct{}{}
	return nil
}
