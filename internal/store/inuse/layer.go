package inuse

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"runtime"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/store/cryptfs"
)

const (
	// shortWait outlasts the scan of a new file.
	shortWait = 5 * time.Second
	// maxPause is the maximum backoff of an operation that a caller waits for.
	maxPause = 250 * time.Millisecond
)

// Options configure a Layer. The zero value is valid.
type Options struct {
	// Disposable reports whether nothing depends on when a path is removed. Removing such a path is a Discard, and
	// replacing it is not retried.
	Disposable func(path string) bool
	// Wait limits the retries of other removals and renames. Default 5 s. Opening is retried for openfiles.MaxWait.
	Wait   time.Duration
	Logger *slog.Logger
}

// Layer is a file system that tolerates files in use. It is safe for concurrent use.
type Layer struct {
	vfs.FS
	o        Options
	handles  handles
	deferred deferred
	stopped  chan struct{} // closed by Stop
	stop     sync.Once
}

var _ vfs.FS = (*Layer)(nil)

// New returns a Layer over fsys. If fsys is a Layer, the new one takes its place.
func New(fsys vfs.FS, o Options) *Layer {
	if l, ok := fsys.(*Layer); ok {
		fsys = l.FS
	}
	if o.Disposable == nil {
		o.Disposable = func(string) bool { return false }
	}
	o.Wait, o.Logger = cmp.Or(o.Wait, shortWait), cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return &Layer{FS: fsys, o: o, stopped: make(chan struct{}),
		handles: handles{readers: make(map[*reader]struct{})}, deferred: deferred{since: make(map[string]time.Time)}}
}

// IfNeeded returns l, or the file system below it if that is known to have no rules for open files.
func (l *Layer) IfNeeded() vfs.FS {
	raw := cryptfs.Raw(l.FS)
	if _, mem := raw.(*vfs.MemFS); mem || raw == vfs.Default && runtime.GOOS != "windows" {
		return l.FS
	}
	return l
}

// Retrying returns fsys with a Layer that needs no Stop, for work outside a store. It must not be passed to Discard.
func Retrying(fsys vfs.FS) vfs.FS { return New(fsys, Options{}).IfNeeded() }

// Stop ends the background removals, and limits all retries to 5 s. The Layer remains usable.
func (l *Layer) Stop() {
	l.deferred.mu.Lock()
	l.stop.Do(func() { close(l.stopped) })
	l.deferred.mu.Unlock()
	l.deferred.running.Wait()
}

func (l *Layer) isStopped() bool {
	select {
	case <-l.stopped:
		return true
	default:
		return false
	}
}

// retry calls try until its error is not one of those that busy matches, or for wait.
func (l *Layer) retry(wait time.Duration, busy func(error) bool, try func() error) error {
	if err := try(); !busy(err) {
		return err
	}
	began := time.Now()
	for pause := time.Millisecond; ; pause = base.NextDelay(pause, time.Millisecond, maxPause) {
		closed := l.handles.nextClose()
		err := try()
		if waited := time.Since(began); !busy(err) || waited >= wait || waited >= shortWait && l.isStopped() {
			return err
		}
		select {
		case <-closed:
		case <-time.After(pause):
		}
	}
}

func (l *Layer) open(try func() (vfs.File, error)) (vfs.File, error) {
	var f vfs.File
	if err := l.retry(openfiles.MaxWait, isExclusive, func() (err error) { f, err = try(); return err }); err != nil {
		return nil, err
	}
	return handle{f, &l.handles}, nil
}

// Open opens a file for reading.
func (l *Layer) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return l.open(func() (vfs.File, error) { return l.openReader(name, opts) })
}

// OpenDir opens a directory for syncing.
func (l *Layer) OpenDir(name string) (vfs.File, error) {
	return l.open(func() (vfs.File, error) { return l.FS.OpenDir(name) })
}

// Create creates a file.
func (l *Layer) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	l.keep(name)
	return l.open(func() (vfs.File, error) { return l.FS.Create(name, category) })
}

// OpenReadWrite opens or creates a file.
func (l *Layer) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	l.keep(name)
	return l.open(func() (vfs.File, error) { return l.FS.OpenReadWrite(name, category, opts...) })
}

// ReuseForWrite recycles a file. If that is in use, it discards the file and creates a new one.
func (l *Layer) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	l.keep(newname)
	switch f, err := l.FS.ReuseForWrite(oldname, newname, category); {
	case err == nil:
		return handle{f, &l.handles}, nil
	case !Is(err):
		return nil, err
	}
	if err := l.discard(oldname, l.remove); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return l.OpenReadWrite(newname, category) // it exists if the failure followed the rename
}

// MkdirAll creates a directory and its parents.
func (l *Layer) MkdirAll(dir string, perm fs.FileMode) error {
	l.keep(dir)
	return l.FS.MkdirAll(dir, perm)
}

// Link creates a hard link.
func (l *Layer) Link(oldname, newname string) error {
	l.keep(newname)
	return l.FS.Link(oldname, newname)
}

// Rename renames a file or directory.
func (l *Layer) Rename(oldname, newname string) error {
	if l.o.Disposable(newname) {
		if _, err := l.FS.Stat(newname); err == nil {
			return l.replace(oldname, newname)
		}
	}
	return l.retry(l.o.Wait, Is, func() error { return l.replace(oldname, newname) })
}

// Remove removes a file or an empty directory.
func (l *Layer) Remove(name string) error { return l.removeWith(name, l.remove) }

// RemoveAll removes a file, or a directory with its contents.
func (l *Layer) RemoveAll(name string) error { return l.removeWith(name, l.removeAll) }

// Unwrap returns the underlying file system.
func (l *Layer) Unwrap() vfs.FS { return l.FS }

func (l *Layer) removeWith(name string, remove func(string) error) error {
	if l.o.Disposable(name) {
		return l.discard(name, remove)
	}
	return l.retry(l.o.Wait, Is, func() error { return remove(name) })
}

// remove is one attempt of Remove.
func (l *Layer) remove(name string) error {
	if err := l.FS.Remove(name); !Is(err) {
		return err
	}
	return l.removeLink(name)
}

// removeAll is one attempt of RemoveAll. It removes as much as it can.
func (l *Layer) removeAll(name string) error {
	if err := l.FS.RemoveAll(name); !Is(err) {
		return err
	}
	info, err := l.FS.Stat(name)
	if err == nil && info.IsDir() {
		var names []string
		names, err = l.FS.List(name)
		for _, child := range names {
			err = cmp.Or(err, l.removeAll(l.PathJoin(name, child)))
		}
	}
	if err == nil {
		err = l.removeLink(name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
