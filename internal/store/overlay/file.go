package overlay

import (
	"bytes"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// file is an open file in memory. Read and Write must not be called concurrently.
type file struct {
	o      *FS
	path   string
	n      *node
	offset int64
	closed bool // guarded by o.mu
}

var _ vfs.File = (*file)(nil)

func (o *FS) openLocked(path string, n *node) *file {
	n.refs++
	return &file{o: o, path: path, n: n}
}

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	f.o.mu.RLock()
	defer f.o.mu.RUnlock()
	return bytes.NewReader(f.n.data).ReadAt(p, offset)
}

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	f.o.mu.Lock()
	defer f.o.mu.Unlock()
	if f.closed {
		return 0, fs.ErrClosed
	}
	if err := f.o.growLocked(f.n, offset+int64(len(p))); err != nil {
		return 0, pathError("write", f.path, err)
	}
	return copy(f.n.data[offset:], p), nil
}

func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	if n > 0 {
		err = nil // like a file of the OS
	}
	return n, err
}

func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.offset)
	f.offset += int64(n)
	return n, err
}

func (f *file) Stat() (vfs.FileInfo, error) {
	f.o.mu.RLock()
	defer f.o.mu.RUnlock()
	return f.n.info(f.o.PathBase(f.path)), nil
}

func (f *file) Close() error {
	f.o.mu.Lock()
	defer f.o.mu.Unlock()
	if f.closed {
		return fs.ErrClosed
	}
	f.closed = true
	f.o.releaseLocked(f.n)
	return nil
}

func (*file) Sync() error                    { return nil }
func (*file) SyncData() error                { return nil }
func (*file) SyncTo(int64) (bool, error)     { return true, nil }
func (*file) Preallocate(int64, int64) error { return nil }
func (*file) Prefetch(int64, int64) error    { return nil }
func (*file) Fd() uintptr                    { return vfs.InvalidFd }

// fileInfo describes a node in memory.
type fileInfo struct {
	name string
	size int64
	mode fs.FileMode
}

func (n *node) info(name string) vfs.FileInfo {
	if n.entries != nil {
		return fileInfo{name, 0, fs.ModeDir | 0o755}
	}
	return fileInfo{name, int64(len(n.data)), 0o644}
}

func (i fileInfo) Name() string         { return i.name }
func (i fileInfo) Size() int64          { return i.size }
func (i fileInfo) Mode() fs.FileMode    { return i.mode }
func (i fileInfo) IsDir() bool          { return i.mode.IsDir() }
func (fileInfo) ModTime() time.Time     { return time.Time{} }
func (fileInfo) Sys() any               { return nil }
func (fileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
