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
)

const (
	valueDir    = "values"
	valueSuffix = ".values"
	// valueFileBytes is where a file takes no more batches; one batch may be larger.
	valueFileBytes = 64 << 20
	// smallValueFileBytes is that with Options.ApartBytes.
	smallValueFileBytes = 256 << 10
	// An fsync that finds its space allocated takes less time. So space is asked for ahead,
	// and as much as a file has already, between these.
	minValueSpace, maxValueSpace = 1 << 20, 8 << 20

	// valueCategory is what the file system counts these files under.
	valueCategory vfs.DiskWriteCategory = "values"
)

// valueLog keeps large batches, so that each is written once. Through Pebble it would be
// written twice, to the write-ahead log and from the memtable to a blob file, and copied
// some eight times on the way. Pebble keeps where the batch lies, under the data key.
//
// The files are numbered, only the last is written to, and an Open begins a new one. The
// order that makes a crash harmless: a file is durable before Pebble is told of what it
// holds (write, sync, then the commit), and Pebble has durably forgotten what a file holds
// before the file goes (reclaimValues).
type valueLog struct {
	fs        FS
	dir       string
	fileBytes int64 // where a file takes no more batches
	// onDisk says that a write leaves its argument as it is, as those of os.File do. Pebble's
	// contract allows otherwise, and its file system in memory does it under the race detector.
	onDisk bool

	// commits is read-held from the write of a batch until Pebble has what refers to it.
	// Whoever looks for what is in use has to hold it once, for those to end that may have
	// written to a file which is closed by now.
	commits sync.RWMutex

	mu      sync.Mutex
	file    vfs.File // the last one; nil until something is written
	number  uint64   // of file, and of the last one if there is none
	size    int64    // of file
	space   int64    // asked for, in file
	written int64    // to all files since Open
	durable int64    // of written
	bulk    bool     // see inBulk
	syncing bool
	synced  sync.Cond // on mu: syncing has become false
	// failed is the first error of writing. From then on nothing is written nor becomes
	// durable: another fsync may succeed although what the first was for is lost, and where
	// the file ends is not known after a write that failed.
	failed error

	files valueFiles
}

// openValueLog looks at what is there.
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
			// It is tried again by the next Open.
			o.Logger.Warn("removing a file of which nothing is in use failed", "file", l.path(n), "err", err)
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

// write adds a batch. The caller holds commits, and calls sync before it tells anybody.
// The bytes must not change meanwhile and are not retained.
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
	// Space that is asked for ahead makes fsyncs cheap, and a bulkFile has few: there it only costs time.
	if end := l.size + int64(len(b)); end > l.space && !l.bulk {
		l.space = max(end, min(end+min(max(l.size, minValueSpace), maxValueSpace), l.fileBytes))
		// Only for speed; a disk that is full fails the write.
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
	if err := makeDir(l.fs, l.dir); err != nil {
		return l.failLocked("creating", err)
	}
	f, err := l.fs.Create(l.path(l.number), valueCategory)
	if err != nil {
		return l.failLocked("creating", err)
	}
	if err := SyncDir(l.fs, l.dir); err != nil {
		return errors.Join(l.failLocked("creating", err), f.Close())
	}
	if l.bulk {
		f = &bulkFile{File: f}
	}
	l.file, l.size, l.space = f, 0, 0
	l.files.add(l.number, 0)
	return nil
}

// close makes the last file durable, and the next write begins another.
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

// closeLocked is close while there is a file, and no fsync of it is under way.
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
		// What was asked for ahead stays taken otherwise.
		_ = os.Truncate(l.path(l.number), l.size)
	}
	return nil
}

// failLocked notes an error of the last file; the first stays.
func (l *valueLog) failLocked(doing string, err error) error {
	if l.failed == nil {
		l.failed = fmt.Errorf("%s %s: %w", doing, l.path(l.number), err)
	}
	return l.failed
}

// sync returns when all that was written before the call is durable. Calls share an fsync.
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

// inBulk makes the files that are begun from now on bulkFiles.
func (l *valueLog) inBulk() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bulk = true
}

// writtenBytes is what was written since Open.
func (l *valueLog) writtenBytes() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return uint64(l.written)
}

// seal closes the last file, so that none is written to that exists now, and returns its
// number.
func (l *valueLog) seal() (last uint64, err error) {
	if err := l.close(); err != nil {
		return 0, err
	}
	// Who wrote to them has told Pebble by the time that this is held.
	l.commits.Lock()
	defer l.commits.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file != nil {
		return l.number - 1, nil // somebody was faster
	}
	return l.number, nil
}
