package diskfs

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FlushCategory is the write category that Pebble uses for memtable flushes.
const FlushCategory vfs.DiskWriteCategory = "pebble-memtable-flush"

// ErrNoSpaceForTable fails a compaction or a staged shard instead of the store.
var ErrNoSpaceForTable = errors.New("the remaining disk space is reserved")

// errStopped is returned to Pebble's background work after a failure.
var errStopped = errors.New("store has failed; file writes are disabled")

// FailStopFS shields Pebble from write errors, which Pebble cannot recover from. On a write-ahead
// log or manifest error it panics with locks held, which either ends the process or blocks every
// later call. On a blob file error it dereferences a nil pointer in a background goroutine. It
// retries a failed flush endlessly without backoff.
//
// The first write error freezes the file system: the directory is left as after a crash, and the
// store is notified and stops accepting and acknowledging writes. Pebble sees no error and
// continues in memory. Writes to the write-ahead log, the manifest and their markers are discarded.
// Sstables in progress and later flushes go to in-memory files, so that no flush blocks forever;
// their total is bounded by the memtables plus the output of running compactions. New compactions
// block until Close. Reads continue, from disk and from the in-memory files. Reopening the
// directory performs normal crash recovery.
type FailStopFS struct {
	vfs.FS
	dir    string
	onFail func(error)

	frozen atomic.Bool
	// read is the name of the file most recently opened for reading.
	read atomic.Pointer[string]

	// open is the set of each *failStopFile that is not closed.
	open sync.Map

	stopOnce sync.Once
	stop     chan struct{} // closed by Release to unblock compactions

	mem   *vfs.MemFS // files created since the freeze
	mu    sync.Mutex
	inMem map[string]bool // the names in mem
}

var _ vfs.FS = (*FailStopFS)(nil)

// NewFailStopFS wraps inner for the store in dir. onFail is called with a write error before the
// file system freezes.
func NewFailStopFS(inner vfs.FS, dir string, onFail func(error)) *FailStopFS {
	return &FailStopFS{
		FS:     inner,
		dir:    inner.PathDir(inner.PathJoin(dir, "x")),
		onFail: onFail,
		stop:   make(chan struct{}),
		mem:    vfs.NewMem(),
		inMem:  make(map[string]bool),
	}
}

// Freeze stops all writes. The store must already have recorded its failure. Otherwise a commit
// whose fsync was skipped would see no failure and be acknowledged.
func (g *FailStopFS) Freeze() { g.frozen.Store(true) }

// Release unblocks waiting compactions. Call it before closing the database.
func (g *FailStopFS) Release() { g.stopOnce.Do(func() { close(g.stop) }) }

// Abandon freezes the file system, and closes the files that a failed Open of Pebble has left open, such as its
// MANIFEST. On Windows, the next Open could not replace them.
func (g *FailStopFS) Abandon() {
	g.Freeze()
	for f := range g.open.Range {
		_ = f.(*failStopFile).closeOnDisk() // the error of Open takes precedence
	}
}

func (g *FailStopFS) wrap(inner vfs.File, name string, table bool) vfs.File {
	f := &failStopFile{File: inner, fs: g, name: name, table: table}
	g.open.Store(f, nil)
	return f
}

// trip reports an error and freezes the file system.
func (g *FailStopFS) trip(op, name string, err error) {
	g.onFail(fmt.Errorf("%s %s: %w", op, name, err))
	g.Freeze()
}

// owns reports whether a file belongs to the store rather than a checkpoint.
func (g *FailStopFS) owns(name string) bool { return g.PathDir(name) == g.dir }

// IsTable reports whether name is an sstable or a blob file.
func IsTable(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
}

func (g *FailStopFS) create(op, name string, category vfs.DiskWriteCategory, do func() (vfs.File, error)) (vfs.File, error) {
	if !g.owns(name) {
		return do()
	}
	if !g.frozen.Load() {
		f, err := do()
		if err == nil {
			return g.wrap(f, name, IsTable(name)), nil
		}
		if errors.Is(err, ErrNoSpaceForTable) {
			return nil, err
		}
		g.trip(op, name, err)
	}
	switch {
	case IsTable(name) && category == vfs.WriteCategoryUnspecified:
		return nil, errStopped // an sstable for ingestion; that caller can return an error
	case IsTable(name) && category != FlushCategory:
		<-g.stop
		return nil, errStopped
	}
	return g.createInMem(name)
}

func (g *FailStopFS) createInMem(name string) (vfs.File, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.mem.MkdirAll(g.dir, DirMode); err != nil {
		return nil, err
	}
	f, err := g.mem.Create(name, vfs.WriteCategoryUnspecified)
	if err == nil {
		g.inMem[name] = true
	}
	return f, err
}

func (g *FailStopFS) isInMem(name string) bool {
	if !g.frozen.Load() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.inMem[name]
}

// Create creates a file, in memory after a failure.
func (g *FailStopFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return g.create("creating", name, category, func() (vfs.File, error) { return g.FS.Create(name, category) })
}

// ReuseForWrite recycles a file, or creates one in memory after a failure.
func (g *FailStopFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return g.create("creating", newname, category, func() (vfs.File, error) {
		return g.FS.ReuseForWrite(oldname, newname, category)
	})
}

// OpenReadWrite opens a file for reading and writing.
func (g *FailStopFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return g.create("opening", name, category, func() (vfs.File, error) { return g.FS.OpenReadWrite(name, category, opts...) })
}

// Open opens a file for reading.
func (g *FailStopFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if g.isInMem(name) {
		return g.mem.Open(name, opts...)
	}
	g.read.Store(&name)
	return g.FS.Open(name, opts...)
}

// LastRead returns the base name of the file most recently opened for reading.
func (g *FailStopFS) LastRead() string {
	if name := g.read.Load(); name != nil {
		return g.PathBase(*name)
	}
	return "its files"
}

// OpenDir opens a directory for syncing.
func (g *FailStopFS) OpenDir(name string) (vfs.File, error) {
	f, err := g.FS.OpenDir(name)
	if !g.owns(g.PathJoin(name, "x")) {
		return f, err
	}
	if err != nil { // like a failed fsync
		g.trip("opening", name, err)
		return g.mem.OpenDir("")
	}
	return g.wrap(f, name, false), nil
}

// has reports whether a file is in the store's directory or one of its subdirectories.
func (g *FailStopFS) has(name string) bool {
	return strings.HasPrefix(name, strings.TrimSuffix(g.PathJoin(g.dir, "x"), "x"))
}

// Remove removes a file. After a failure it does not modify the disk.
func (g *FailStopFS) Remove(name string) error {
	if g.has(name) && g.frozen.Load() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.inMem[name] {
			delete(g.inMem, name)
			return g.mem.Remove(name)
		}
		return nil
	}
	return g.FS.Remove(name)
}

// RemoveAll removes a directory. After a failure it does not modify the disk.
func (g *FailStopFS) RemoveAll(name string) error {
	if g.has(name) && g.frozen.Load() {
		return nil
	}
	return g.FS.RemoveAll(name)
}

// Link creates a hard link. After a failure it returns an error that keeps Pebble from falling back
// to a copy.
func (g *FailStopFS) Link(oldname, newname string) error {
	if g.owns(newname) && g.frozen.Load() {
		return fmt.Errorf("%w: %w", errStopped, fs.ErrPermission)
	}
	return g.FS.Link(oldname, newname)
}

// Rename renames a file.
func (g *FailStopFS) Rename(oldname, newname string) error {
	if g.owns(newname) && g.frozen.Load() {
		return errStopped
	}
	return g.FS.Rename(oldname, newname)
}

// Stat describes a file.
func (g *FailStopFS) Stat(name string) (vfs.FileInfo, error) {
	if g.isInMem(name) {
		return g.mem.Stat(name)
	}
	return g.FS.Stat(name)
}

// MkdirAll creates a directory with DirMode. Pebble would let every user read a checkpoint.
func (g *FailStopFS) MkdirAll(dir string, _ fs.FileMode) error { return g.FS.MkdirAll(dir, DirMode) }

// Unwrap returns the underlying file system.
func (g *FailStopFS) Unwrap() vfs.FS { return g.FS }

// failStopFile is a writable file, or the store's directory.
type failStopFile struct {
	vfs.File
	fs    *FailStopFS
	name  string
	table bool

	written int64    // sstable bytes written to disk
	mem     vfs.File // where an sstable continues after a failure
}

var _ vfs.File = (*failStopFile)(nil)

// do calls write unless the file system is frozen, and reports in done whether it succeeded. Errors
// that Pebble must not see are returned as nil.
func (f *failStopFile) do(op string, write func() error) (done bool, err error) {
	if f.fs.frozen.Load() {
		return false, nil
	}
	err = write()
	if err == nil || errors.Is(err, fs.ErrClosed) || errors.Is(err, ErrNoSpaceForTable) {
		return err == nil, err
	}
	f.fs.trip(op, f.name, err)
	return false, nil
}

// Write appends to the file.
func (f *failStopFile) Write(p []byte) (int, error) {
	n := 0
	done, err := f.do("writing", func() (err error) { n, err = f.File.Write(p); return err })
	f.written += int64(n)
	if done || err != nil {
		return n, err
	}
	if f.table {
		if err := f.moveToMem(); err != nil {
			return n, err
		}
		if _, err := f.mem.Write(p[n:]); err != nil {
			return n, err
		}
	}
	return len(p), nil
}

// moveToMem copies the bytes written so far to an in-memory file. Unreadable parts are left as
// zeros, which a later checksum verification detects.
func (f *failStopFile) moveToMem() (err error) {
	if f.mem != nil {
		return nil
	}
	f.mem, err = f.fs.createInMem(f.name)
	if err != nil {
		return err
	}
	buf := make([]byte, 64<<10)
	for at := int64(0); at < f.written; {
		n := min(int64(len(buf)), f.written-at)
		clear(buf[:n])
		_, _ = f.File.ReadAt(buf[:n], at)
		if _, err := f.mem.Write(buf[:n]); err != nil {
			return err
		}
		at += n
	}
	return nil
}

// WriteAt writes at an offset.
func (f *failStopFile) WriteAt(p []byte, at int64) (n int, err error) {
	done, err := f.do("writing", func() (err error) { n, err = f.File.WriteAt(p, at); return err })
	if done || err != nil {
		return n, err
	}
	return len(p), nil
}

// Sync makes the file durable.
func (f *failStopFile) Sync() error {
	_, err := f.do("fsync of", f.File.Sync)
	return err
}

// SyncData makes the data of the file durable.
func (f *failStopFile) SyncData() error {
	_, err := f.do("fsync of", f.File.SyncData)
	return err
}

// SyncTo starts syncing a prefix of the file.
func (f *failStopFile) SyncTo(length int64) (full bool, err error) {
	_, err = f.do("fsync of", func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, err
}

// Close closes the file, even after a failure.
func (f *failStopFile) Close() error {
	err := f.closeOnDisk()
	if f.mem != nil {
		err = errors.Join(err, f.mem.Close())
	}
	_, err = f.do("closing", func() error { return err })
	return err
}

func (f *failStopFile) closeOnDisk() error {
	if _, open := f.fs.open.LoadAndDelete(f); !open {
		return fs.ErrClosed
	}
	return f.File.Close()
}
