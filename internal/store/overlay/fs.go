// Package overlay is a copy-on-write view of a directory. It reads the directory's files in place, and keeps all
// changes in memory, up to a limit. Nothing else may change the directory meanwhile.
package overlay

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// source has the only methods of the underlying file system that an FS may call.
type source interface {
	Open(name string, opts ...vfs.OpenOption) (vfs.File, error)
	List(dir string) ([]string, error)
	Stat(name string) (vfs.FileInfo, error)
	GetDiskUsage(path string) (vfs.DiskUsage, error)
	PathBase(path string) string
	PathJoin(elem ...string) string
	PathDir(path string) string
}

// FS is the view. Outside its directory, only Stat and OpenDir succeed. It is safe for concurrent use.
type FS struct {
	source
	dir        string
	limitBytes int64
	errLimit   error

	mu        sync.RWMutex // also guards all nodes
	root      *node
	usedBytes int64
}

var _ vfs.FS = (*FS)(nil)

// node is a file or a directory.
type node struct {
	origin  string           // its path in the source, or "" if it is in memory
	entries map[string]*node // nil for a file, and until a directory of the source is listed
	data    []byte
	refs    int // names, and open files in memory
}

var errOutside = errors.New("outside the read-only directory")

// New returns a view of dir. A write that would exceed limitBytes fails with errLimit.
func New(fsys vfs.FS, dir string, limitBytes int64, errLimit error) *FS {
	return &FS{source: fsys, dir: fsys.PathJoin(dir), limitBytes: limitBytes, errLimit: errLimit, root: &node{origin: dir}}
}

// Unwrap returns nil, because callers that find the OS file system below a layer change its files by their paths.
func (o *FS) Unwrap() vfs.FS { return nil }

// Lock fails. The caller of New must have locked the directory.
func (o *FS) Lock(string) (io.Closer, error) { return nil, errors.ErrUnsupported }

// Open opens a file for reading.
func (o *FS) Open(name string, opts ...vfs.OpenOption) (f vfs.File, err error) {
	var origin string
	err = o.at("open", name, func(n *node) error {
		origin = n.origin
		if origin == "" {
			f = o.openLocked(name, n)
		}
		return nil
	})
	if origin != "" {
		return o.source.Open(origin, opts...)
	}
	return f, err
}

// OpenDir returns a file whose Sync does nothing.
func (o *FS) OpenDir(name string) (vfs.File, error) {
	if _, err := o.Stat(name); err != nil {
		return nil, err
	}
	return o.openLocked(name, newDir()), nil // the node is not shared
}

// Stat describes a file.
func (o *FS) Stat(name string) (info vfs.FileInfo, err error) {
	err = o.at("stat", name, func(n *node) (err error) {
		info = n.info(o.PathBase(name))
		if n.origin != "" {
			info, err = o.source.Stat(n.origin)
		}
		return err
	})
	if errors.Is(err, errOutside) {
		return o.source.Stat(name)
	}
	return info, err
}

// List returns the names in a directory.
func (o *FS) List(dir string) (names []string, err error) {
	err = o.at("list", dir, func(n *node) error {
		err := o.listLocked(n)
		names = slices.Sorted(maps.Keys(n.entries))
		return err
	})
	return names, err
}

// Create creates or replaces a file.
func (o *FS) Create(name string, _ vfs.DiskWriteCategory) (f vfs.File, err error) {
	err = o.in("create", name, func(dir *node, base string) error {
		o.setLocked(dir, base, new(node))
		f = o.openLocked(name, dir.entries[base])
		return nil
	})
	return f, err
}

// OpenReadWrite creates a file, or copies it to memory.
func (o *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (f vfs.File, err error) {
	err = o.in("open", name, func(dir *node, base string) error {
		if n := dir.entries[base]; n == nil {
			o.setLocked(dir, base, new(node))
		} else if err := o.copyLocked(n); err != nil {
			return err
		}
		f = o.openLocked(name, dir.entries[base])
		return nil
	})
	return f, err
}

// ReuseForWrite removes a file and creates another.
func (o *FS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := o.Remove(oldname); err != nil {
		return nil, err
	}
	return o.Create(newname, category)
}

// MkdirAll creates a directory and its parents.
func (o *FS) MkdirAll(name string, perm fs.FileMode) error {
	if _, err := o.Stat(name); !errors.Is(err, fs.ErrNotExist) || o.PathDir(name) == name {
		return err
	}
	if err := o.MkdirAll(o.PathDir(name), perm); err != nil {
		return err
	}
	return o.in("mkdir", name, func(dir *node, base string) error {
		if dir.entries[base] == nil {
			o.setLocked(dir, base, newDir())
		}
		return nil
	})
}

// Link adds a name to a file.
func (o *FS) Link(oldname, newname string) error {
	return o.in("link", newname, func(dir *node, base string) error {
		if dir.entries[base] != nil {
			return fs.ErrExist
		}
		n, err := o.findLocked(oldname)
		if err == nil {
			o.setLocked(dir, base, n)
		}
		return err
	})
}

// Rename moves a file or a directory.
func (o *FS) Rename(oldname, newname string) error {
	return o.in("rename", oldname, func(from *node, base string) error {
		n, newBase := from.entries[base], o.PathBase(newname)
		if n == nil {
			return fs.ErrNotExist
		}
		to, err := o.parentLocked(newname)
		if err == nil && to.entries[newBase] != n {
			o.setLocked(to, newBase, n)
			o.setLocked(from, base, nil)
		}
		return err
	})
}

// Remove removes a file or an empty directory.
func (o *FS) Remove(name string) error {
	info, err := o.Stat(name)
	if err != nil {
		return err
	}
	if info.IsDir() {
		if names, err := o.List(name); err != nil {
			return err
		} else if len(names) > 0 {
			return &fs.PathError{Op: "remove", Path: name, Err: syscall.ENOTEMPTY}
		}
	}
	return o.RemoveAll(name)
}

// RemoveAll removes a file or a tree, if it exists.
func (o *FS) RemoveAll(name string) error {
	err := o.in("remove", name, func(dir *node, base string) error {
		o.setLocked(dir, base, nil)
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// at calls fn with mu held and the node of a path.
func (o *FS) at(op, path string, fn func(*node) error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.findLocked(path)
	if err == nil {
		err = fn(n)
	}
	return pathError(op, path, err)
}

// in calls fn with mu held and the listed parent of a path, which need not exist.
func (o *FS) in(op, path string, fn func(dir *node, base string) error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	dir, err := o.parentLocked(path)
	if err == nil {
		err = fn(dir, o.PathBase(path))
	}
	return pathError(op, path, err)
}

func pathError(op, path string, err error) error {
	if _, named := err.(*fs.PathError); err == nil || named {
		return err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}

func newDir() *node { return &node{entries: make(map[string]*node)} }

func (o *FS) findLocked(path string) (*node, error) {
	path = o.PathJoin(path)
	if path == o.dir {
		return o.root, nil
	}
	dir, err := o.parentLocked(path)
	if err != nil {
		return nil, err
	}
	if n := dir.entries[o.PathBase(path)]; n != nil {
		return n, nil
	}
	return nil, fs.ErrNotExist
}

func (o *FS) parentLocked(path string) (*node, error) {
	parent := o.PathDir(path)
	if parent == path {
		return nil, errOutside
	}
	dir, err := o.findLocked(parent)
	if err != nil {
		return nil, err
	}
	return dir, o.listLocked(dir)
}

// listLocked loads the entries of a directory.
func (o *FS) listLocked(dir *node) error {
	if dir.entries != nil {
		return nil
	}
	if dir.origin == "" {
		return syscall.ENOTDIR
	}
	names, err := o.source.List(dir.origin)
	if err != nil {
		return err
	}
	dir.entries = make(map[string]*node, len(names))
	for _, name := range names {
		o.setLocked(dir, name, &node{origin: o.PathJoin(dir.origin, name)})
	}
	return nil
}

// setLocked replaces an entry of dir, or removes it if n is nil.
func (o *FS) setLocked(dir *node, name string, n *node) {
	if old := dir.entries[name]; old != nil {
		delete(dir.entries, name)
		defer o.releaseLocked(old)
	}
	if n != nil {
		n.refs++
		dir.entries[name] = n
	}
}

func (o *FS) releaseLocked(n *node) {
	n.refs--
	if n.refs > 0 {
		return
	}
	o.usedBytes -= int64(len(n.data))
	for _, entry := range n.entries {
		o.releaseLocked(entry)
	}
}

// growLocked extends a file with zeros, if it is shorter than size.
func (o *FS) growLocked(n *node, size int64) error {
	more := max(0, size-int64(len(n.data)))
	if more > o.limitBytes-o.usedBytes {
		return o.errLimit
	}
	o.usedBytes += more
	n.data = append(n.data, make([]byte, more)...)
	return nil
}

// copyLocked moves a file of the source to memory.
func (o *FS) copyLocked(n *node) error {
	if n.origin == "" {
		return nil
	}
	f, err := o.source.Open(n.origin)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = o.growLocked(n, info.Size())
	}
	if err == nil {
		_, err = io.ReadFull(f, n.data)
	}
	if err == nil {
		n.origin = ""
	}
	return errors.Join(err, f.Close())
}
