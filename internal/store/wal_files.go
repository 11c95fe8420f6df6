package store

import (
	"errors"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// emptyWALName is the name of an empty file until it replaces a file of the write-ahead log.
const emptyWALName = "EMPTY-WAL"

func isWALFile(name string) bool { return strings.HasSuffix(name, ".log") }

// walFS can empty obsolete write-ahead log files, of which Pebble keeps five for recycling.
type walFS struct {
	vfs.FS
	v *volume
	// rotated is volume.logged when the newest file began, and flushing when the running flush's last
	// memtable ended.
	rotated, flushing atomic.Int64
	shrunk            atomic.Int64 // volume.logged at the last shrinkWAL

	mu      sync.Mutex // held while a file is emptied, reused or removed
	emptied map[string]struct{}
}

var _ vfs.FS = (*walFS)(nil)

// ReuseForWrite renames a file and opens it for writing.
func (w *walFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.emptied, oldname)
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

// created, flushBegan and flushEnded track how much of the write-ahead log is not flushed yet.
func (w *walFS) created()    { w.rotated.Store(w.v.logged.Load()) }
func (w *walFS) flushBegan() { w.flushing.Store(w.rotated.Load()) }
func (w *walFS) flushEnded() { w.v.flushed.Store(w.flushing.Load()) }

// shrinkWAL frees the space of the write-ahead log. It takes two passes, because the flush of the
// first reuses a file that is not empty yet.
func (s *Store) shrinkWAL() error {
	s.wal.shrunk.Store(s.volume.logged.Load())
	if err := s.emptyWAL(); err != nil {
		return err
	}
	return s.emptyWAL()
}

// emptyWAL flushes, which makes every existing file of the write-ahead log obsolete, and empties those files.
func (s *Store) emptyWAL() error {
	names, err := s.fs.List(s.opts.Dir)
	if err != nil {
		return err
	}
	if err := s.flush(); err != nil {
		return err
	}
	for _, name := range names {
		if isWALFile(name) {
			if err := s.wal.empty(s.fs.PathJoin(s.opts.Dir, name)); err != nil {
				return errors.Join(err, s.diskErr())
			}
		}
	}
	return nil
}

// dbBytes is the size of Pebble's files. Pebble counts emptied files at their former size.
func (s *Store) dbBytes(m *pebble.Metrics) uint64 {
	// Pebble v2.1.7 starts Local.LiveSize at zero on Open, so it wraps around when older blob files are deleted.
	bytes := m.DiskSpaceUsage() - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize
	// The obsolete files hold no more than was written since the last shrinkWAL.
	logged := uint64(s.volume.logged.Load() - s.wal.shrunk.Load())
	return bytes - m.WAL.ObsoletePhysicalSize + min(m.WAL.ObsoletePhysicalSize, logged)
}
