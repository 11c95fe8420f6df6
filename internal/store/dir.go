package store

import (
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

// LinkDir copies a directory in which no Store is open. Immutable files (sstables, blob files and
// the value log) are hard-linked if the file system supports it.
func LinkDir(fsys FS, from, to string) error {
	if err := diskfs.MakeDir(fsys, to); err != nil {
		return err
	}
	names, err := fsys.List(from)
	if err != nil {
		return err
	}
	for _, name := range names {
		src, dst := fsys.PathJoin(from, name), fsys.PathJoin(to, name)
		info, err := fsys.Stat(src)
		switch {
		case err != nil:
			return err
		case name == "LOCK", name == stagedRoot:
			continue
		case info.IsDir():
			err = LinkDir(fsys, src, dst)
		case isImmutable(name):
			err = vfs.LinkOrCopy(diskfs.LinkFallbackFS{FS: fsys}, src, dst)
		default:
			err = vfs.Copy(fsys, src, dst)
		}
		if err != nil {
			return err
		}
	}
	return diskfs.SyncDir(fsys, to)
}

func isImmutable(name string) bool {
	for _, suffix := range []string{".sst", ".blob", vlog.Suffix} {
		if len(name) > len(suffix) && name[len(name)-len(suffix):] == suffix {
			return true
		}
	}
	return false
}

// FS returns the file system that the store was opened with.
func (s *Store) FS() FS {
	if p, ok := s.opts.FS.(diskfs.RetryFS); ok {
		return p.FS
	}
	return s.opts.FS
}

// ResolvePath returns the absolute form of path on the OS file system. On other file systems it
// only cleans the path.
func ResolvePath(fsys FS, path string) (string, error) {
	if vfs.Root(fsys) == vfs.Default {
		return filepath.Abs(path)
	}
	return fsys.PathJoin(path), nil
}
