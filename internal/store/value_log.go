package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

const (
	valueDir    = "values"
	valueSuffix = ".values"
	// valueFileBytes is the size at which a file is rolled. A single batch may be larger.
	valueFileBytes = 64 << 20
	// smallValueFileBytes replaces valueFileBytes when Options.ApartBytes is set.
	smallValueFileBytes = 256 << 10
	// An fsync is faster if the space is already allocated. A file is therefore preallocated by its
	// current size, clamped to these bounds.
	minValueSpace, maxValueSpace = 1 << 20, 8 << 20

	// valueCategory is the write category of value log files.
	valueCategory vfs.DiskWriteCategory = "values"
)

// valueLog stores large batches so that each is written only once. Pebble would write a batch
// twice, to the write-ahead log and to a blob file, and copy it about eight times. Pebble holds
// only a reference, under the data key.
//
// Files are numbered, only the last is written, and each Open starts a new one. Crash safety
// depends on two orderings: a file's data is durable before Pebble references it (write, sync, then
// commit), and Pebble's references are durably deleted before the file is (reclaimValues).
type valueLog struct {
	fs        FS
	dir       string
	fileBytes int64 // size at which a file is rolled
	// onDisk means that Write does not modify its argument, as with os.File. Pebble's vfs contract
	// allows modification, and its in-memory file system does so under the race detector.
	onDisk bool

	// commits is read-locked from the write of a batch until Pebble has its reference. A scan for
	// live data must first write-lock it once, to wait for commits that wrote to a file that is now
	// closed.
	commits sync.RWMutex

	mu      sync.Mutex
	file    vfs.File // the last file; nil until something is written
	number  uint64   // number of file, or of the last file if file is nil
	size    int64    // of file
	space   int64    // bytes preallocated in file
	written int64    // bytes written to all files since Open
	durable int64    // the part of written that is synced
	bulk    bool     // see enableBulk
	syncing bool
	synced  sync.Cond // on mu: syncing has become false
	// failed is the first write error. After it, nothing is written or reported durable: a later
	// fsync may succeed although the data of the failed one is lost, and the file's end is unknown
	// after a failed write.
	failed error

	files valueFiles
}

// openValueLog lists the existing files.
func openValueLog(fsys FS, o *Options) (*valueLog, error) {
	l := &valueLog{
		fs: fsys, dir: fsys.PathJoin(o.Dir, valueDir),
		fileBytes: valueFileBytes, onDisk: vfs.Root(fsys) == vfs.Default,
	}
	if o.ApartBytes > 0 {
		l.fileBytes = smallValueFileBytes
	}
	l.synced.L = &l.mu
	l.files.remove = func(n uint64) {
		if err := l.fs.Remove(l.path(n)); err != nil {
			// The next Open retries.
			o.Logger.Warn("removing unused value log file failed", "file", l.path(n), "err", err)
		}
	}
	l.files.begin()
	names, err := fsys.List(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", l.dir, err)
	}
	for _, name := range names {
		n, ok := valueFileNumber(name)
		if !ok {
			continue
		}
		info, err := fsys.Stat(l.path(n))
		if err != nil {
			return nil, err
		}
		l.files.add(n, info.Size())
		l.number = max(l.number, n)
	}
	return l, nil
}

func valueFileNumber(name string) (n uint64, ok bool) {
	digits, ok := strings.CutSuffix(name, valueSuffix)
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, ok && err == nil
}

func (l *valueLog) path(n uint64) string {
	return l.fs.PathJoin(l.dir, fmt.Sprintf("%08d%s", n, valueSuffix))
}

// write appends a batch. The caller must hold commits, and must call sync before publishing the
// reference. b must not change during the call and is not retained.
func (l *valueLog) write(b []byte) (valueRef, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.file != nil && l.size > 0 && l.size+int64(len(b)) > l.fileBytes {
		if l.syncing {
			l.synced.Wait()
			continue
		}
		if err := l.closeLocked(); err != nil {
			return valueRef{}, err
		}
	}
	if l.failed != nil {
		return valueRef{}, l.failed
	}
	if l.file == nil {
		if err := l.createLocked(); err != nil {
			return valueRef{}, err
		}
	}
	// Preallocation speeds up fsyncs. A diskfs.BulkFile has few, so there it only costs time.
	if end := l.size + int64(len(b)); end > l.space && !l.bulk {
		l.space = max(end, min(end+min(max(l.size, minValueSpace), maxValueSpace), l.fileBytes))
		// Only an optimization; if the disk is full, the write fails.
		_ = l.file.Preallocate(l.size, l.space-l.size)
	}
	ref := newValueRef(l.number, l.size, b)
	if !l.onDisk {
		b = bytes.Clone(b)
	}
	if _, err := l.file.Write(b); err != nil {
		return valueRef{}, l.failLocked("writing", err)
	}
	l.size += int64(len(b))
	l.written += int64(len(b))
	l.files.add(l.number, int64(len(b)))
	return ref, nil
}

func (l *valueLog) createLocked() error {
	l.number++
	if err := diskfs.MakeDir(l.fs, l.dir); err != nil {
		return l.failLocked("creating", err)
	}
	f, err := l.fs.Create(l.path(l.number), valueCategory)
	if err != nil {
		return l.failLocked("creating", err)
	}
	if err := diskfs.SyncDir(l.fs, l.dir); err != nil {
		return errors.Join(l.failLocked("creating", err), f.Close())
	}
	if l.bulk {
		f = &diskfs.BulkFile{File: f}
	}
	l.file, l.size, l.space = f, 0, 0
	l.files.add(l.number, 0)
	return nil
}

// close syncs and closes the last file. The next write starts a new file.
func (l *valueLog) close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.syncing {
		l.synced.Wait()
	}
	if l.file == nil {
		return l.failed
	}
	return l.closeLocked()
}

// closeLocked implements close. It requires an open file with no fsync in progress.
func (l *valueLog) closeLocked() error {
	f := l.file
	l.file = nil
	if err := errors.Join(f.SyncData(), f.Close()); err != nil {
		return l.failLocked("fsync of", err)
	}
	if l.failed != nil {
		return l.failed
	}
	l.durable = l.written
	if l.onDisk {
		// Release the unused preallocated space.
		_ = os.Truncate(l.path(l.number), l.size)
	}
	return nil
}

// failLocked records an error on the last file. Only the first error is kept.
func (l *valueLog) failLocked(doing string, err error) error {
	if l.failed == nil {
		l.failed = fmt.Errorf("%s %s: %w", doing, l.path(l.number), err)
	}
	return l.failed
}

// sync returns when everything written before the call is durable. Concurrent calls share an fsync.
func (l *valueLog) sync() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for to := l.written; l.durable < to; {
		if l.syncing {
			l.synced.Wait()
			continue
		}
		if l.failed != nil {
			return l.failed
		}
		f, end := l.file, l.written
		l.syncing = true
		l.mu.Unlock()
		err := f.SyncData()
		l.mu.Lock()
		l.syncing = false
		l.synced.Broadcast()
		if err != nil {
			return l.failLocked("fsync of", err)
		}
		l.durable = max(l.durable, end)
	}
	return nil
}

// enableBulk makes all files created from now on bulkFiles.
func (l *valueLog) enableBulk() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bulk = true
}

// writtenBytes returns the bytes written since Open.
func (l *valueLog) writtenBytes() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return uint64(l.written)
}

// seal closes the last file, so that no existing file is written again, and returns its number.
func (l *valueLog) seal() (last uint64, err error) {
	if err := l.close(); err != nil {
		return 0, err
	}
	// Once the lock is acquired, all writers of those files have committed their references to
	// Pebble.
	l.commits.Lock()
	defer l.commits.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file != nil {
		return l.number - 1, nil // a concurrent write started a new file
	}
	return l.number, nil
}
