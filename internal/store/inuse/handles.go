package inuse

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base/openfiles"
)

// handles tracks the files that are open through a Layer. The lock order is opening, reader.mu, mu.
type handles struct {
	opening sync.RWMutex // read-locked while a reader is opened, write-locked by removeLink

	mu      sync.Mutex
	readers map[*reader]struct{}
	closed  chan struct{} // closed when a file is; nil without waiters
}

// nextClose returns a channel that is closed after the next file.
func (h *handles) nextClose() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed == nil {
		h.closed = make(chan struct{})
	}
	return h.closed
}

// handle is an open file whose Close wakes the operations that wait.
type handle struct {
	vfs.File
	all *handles
}

func (f handle) Close() error {
	err := f.File.Close()
	h := f.all
	h.mu.Lock()
	defer h.mu.Unlock()
	if r, ok := f.File.(*reader); ok {
		delete(h.readers, r)
	}
	if h.closed != nil {
		close(h.closed)
		h.closed = nil
	}
	return err
}

func (l *Layer) openReader(name string, opts []vfs.OpenOption) (vfs.File, error) {
	h := &l.handles
	h.opening.RLock()
	defer h.opening.RUnlock()
	f, err := l.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	r := &reader{layer: l, path: l.PathJoin(name), file: f, size: -1}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.readers[r] = struct{}{}
	return r, nil
}

// removeLink removes a file while no reader has another link to it open. Pebble keeps an sstable open for as long as
// it is live, so the links of every checkpoint and ingestion would otherwise accumulate.
func (l *Layer) removeLink(name string) error {
	info, err := l.FS.Stat(name)
	if err != nil {
		return err
	}
	h := &l.handles
	h.opening.Lock()
	defer h.opening.Unlock()
	h.mu.Lock()
	readers := slices.Collect(maps.Keys(h.readers))
	h.mu.Unlock()
	name = l.PathJoin(name)
	for _, r := range readers {
		if !info.IsDir() && r.path != name && r.resembles(info) {
			r.suspend()
			defer r.resume()
		}
	}
	return l.FS.Remove(name)
}

// reader is a read-only file whose handle can be closed and reopened.
type reader struct {
	layer  *Layer
	path   string
	size   int64 // -1 until resembles needs it; guarded by handles.opening
	offset int64 // of the next Read

	mu       sync.RWMutex // write-locked from suspend to resume
	file     vfs.File     // nil after Close, and while it cannot be reopened
	reopened bool
	closed   bool
}

var _ vfs.File = (*reader)(nil)

// resembles reports whether r may be a link to a file. A vfs.FS has no file identities, and a false match only costs
// a reopening. The name covers a file that has grown since its size was read.
func (r *reader) resembles(other fs.FileInfo) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.size < 0 && r.file != nil {
		if info, err := r.file.Stat(); err == nil {
			r.size = info.Size()
		}
	}
	return r.size < 0 || r.size == other.Size() || r.layer.PathBase(r.path) == other.Name()
}

func (r *reader) suspend() {
	r.mu.Lock()
	if r.file != nil {
		_ = r.file.Close() // nothing was written
		r.file = nil
	}
}

func (r *reader) resume() {
	_ = r.reopenLocked() // the next use tries again, and returns the error
	r.mu.Unlock()
}

func (r *reader) reopenLocked() error {
	if r.closed {
		return fs.ErrClosed
	}
	if r.file != nil {
		return nil
	}
	f, err := r.layer.FS.Open(r.path)
	if err == nil {
		r.file, r.reopened = f, true
	}
	return err
}

// use calls fn with an open handle.
func use[T any](r *reader, fn func(vfs.File) (T, error)) (result T, err error) {
	for r.mu.RLock(); r.file == nil; r.mu.RLock() {
		r.mu.RUnlock()
		if err := r.layer.retry(openfiles.MaxWait, isExclusive, func() error {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.reopenLocked()
		}); err != nil {
			return result, err
		}
	}
	defer r.mu.RUnlock()
	return fn(r.file)
}

func (r *reader) Read(p []byte) (int, error) {
	return use(r, func(f vfs.File) (n int, err error) {
		if !r.reopened {
			n, err = f.Read(p)
		} else if n, err = f.ReadAt(p, r.offset); n > 0 && errors.Is(err, io.EOF) {
			err = nil
		}
		r.offset += int64(n)
		return n, err
	})
}

func (r *reader) ReadAt(p []byte, at int64) (int, error) {
	return use(r, func(f vfs.File) (int, error) { return f.ReadAt(p, at) })
}

func (r *reader) Stat() (vfs.FileInfo, error) { return use(r, vfs.File.Stat) }

func (r *reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.file
	r.file, r.closed = nil, true
	if f == nil {
		return nil
	}
	return f.Close()
}

func (*reader) Fd() uintptr                 { return vfs.InvalidFd }
func (*reader) Prefetch(int64, int64) error { return nil }

// Windows rejects all of these on a read-only handle, including the syncs.

func (*reader) Write([]byte) (int, error)          { return 0, fs.ErrPermission }
func (*reader) WriteAt([]byte, int64) (int, error) { return 0, fs.ErrPermission }
func (*reader) Preallocate(int64, int64) error     { return fs.ErrPermission }
func (*reader) Sync() error                        { return fs.ErrPermission }
func (*reader) SyncData() error                    { return fs.ErrPermission }
func (*reader) SyncTo(int64) (bool, error)         { return false, fs.ErrPermission }
