package integrity

import (
	"cmp"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/vlog"
)

// FS returns the file system that Pebble and the value log must use.
func (w *Watcher) FS() vfs.FS { return watchedFS{w.o.FS, w} }

// watchedFS reports changes of names and fsyncs to a Watcher. A name is expected only while it certainly exists:
// from after its creation until before its removal.
//
// Pebble sees no error after a loss, because the failed store's file system hides it. The value log does.
type watchedFS struct {
	vfs.FS
	w *Watcher
}

var _ vfs.FS = watchedFS{}

// id returns the identity of a path, which is zero outside the store, as in a checkpoint.
func (f watchedFS) id(path string) fileID { return identify(f.FS, f.w.o.Dir, path) }

// IsNumbered reports whether path is one of the numbered files of the store in dir. An open store never reuses their
// names, and Open removes those that are obsolete.
func IsNumbered(fsys vfs.FS, dir, path string) bool {
	return identify(fsys, dir, path).kind != kindOther
}

func identify(fsys vfs.FS, dir, path string) fileID {
	id, _ := parseName(fsys.PathBase(path))
	dir = fsys.PathJoin(dir)
	if id.kind == kindValues {
		dir = fsys.PathJoin(dir, vlog.Dir)
	}
	if fsys.PathDir(path) != dir {
		return fileID{}
	}
	return id
}

// change calls do, which removes one name and adds another. Either may be empty. It first fails the store if another
// directory has taken the place of its own, so that do cannot overwrite or remove a file there.
func (f watchedFS) change(removed, added string, do func() error) error {
	f.w.checkName(f.PathJoin(f.w.o.Dir, SyncedName))
	f.w.listing.Store(nil)
	f.w.forget(f.id(removed))
	err := do()
	if err == nil {
		f.w.expect(f.id(added))
	}
	return err
}

func (f watchedFS) create(removed, path string, do func() (vfs.File, error)) (file vfs.File, err error) {
	if err := f.change(removed, path, func() (err error) { file, err = do(); return err }); err != nil {
		return nil, err
	}
	if id := f.id(path); id.kind == kindWAL || id.kind == kindManifest || id.kind == kindValues {
		f.w.opened(path)
		return &watchedFile{File: file, w: f.w, id: id, path: path}, nil
	}
	return file, nil
}

func (f watchedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.create("", name, func() (vfs.File, error) { return f.FS.Create(name, category) })
}

func (f watchedFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.create(oldname, newname, func() (vfs.File, error) { return f.FS.ReuseForWrite(oldname, newname, category) })
}

func (f watchedFS) Link(oldname, newname string) error {
	return f.change("", newname, func() error { return f.FS.Link(oldname, newname) })
}

func (f watchedFS) Rename(oldname, newname string) error {
	return f.change(oldname, newname, func() error { return f.FS.Rename(oldname, newname) })
}

func (f watchedFS) Remove(name string) error {
	return f.change(name, "", func() error { return f.FS.Remove(name) })
}

// MkdirAll precedes each new file of the value log. It does not recreate a deleted directory.
func (f watchedFS) MkdirAll(dir string, perm fs.FileMode) error {
	f.w.checkName(f.PathJoin(f.w.o.Dir, SyncedName))
	if err := f.w.err(); err != nil {
		return err
	}
	return f.FS.MkdirAll(dir, perm)
}

func (f watchedFS) List(dir string) ([]string, error) {
	if names := f.w.listing.Load(); names != nil && dir == f.w.o.Dir {
		return slices.Clone(*names), nil
	}
	return f.FS.List(dir)
}

func (f watchedFS) Unwrap() vfs.FS { return f.FS }

// watchedFile is a WAL, a MANIFEST or a value log file, which is written sequentially.
type watchedFile struct {
	vfs.File
	w       *Watcher
	id      fileID
	path    string
	written atomic.Int64
}

func (f *watchedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.written.Add(int64(n))
	return n, err
}

func (f *watchedFile) Sync() error     { return f.sync(f.File.Sync) }
func (f *watchedFile) SyncData() error { return f.sync(f.File.SyncData) }

func (f *watchedFile) sync(do func() error) error {
	written := f.written.Load()
	err := do()
	if err == nil {
		f.w.fsynced(f.id, written)
	}
	return err
}

func (f *watchedFile) Close() error {
	f.w.checkName(f.path)
	f.w.mu.Lock()
	delete(f.w.open, f.path)
	f.w.mu.Unlock()
	if f.id.kind == kindValues { // the value log would truncate the file by its name
		return cmp.Or(f.File.Close(), f.w.err())
	}
	return f.File.Close()
}
