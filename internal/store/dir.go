package store

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// makeDir creates a directory and its parents durably. Losing the entry of any of them would lose
// the directory's contents.
func makeDir(fsys FS, dir string) error {
	var made []string
	for d := dir; ; {
		if info, err := fsys.Stat(d); err == nil {
			if !info.IsDir() {
				return fmt.Errorf("%s is not a directory", d)
			}
			break
		}
		parent := fsys.PathDir(d)
		if parent == d {
			break
		}
		made = append(made, parent)
		d = parent
	}
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, d := range made {
		if err := SyncDir(fsys, d); err != nil {
			return err
		}
	}
	return nil
}

// SyncDir makes the entries of a directory durable.
func SyncDir(fsys FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// LinkDir copies a directory in which no Store is open. Immutable files (sstables, blob files and
// the value log) are hard-linked if the file system supports it.
func LinkDir(fsys FS, from, to string) error {
	if err := makeDir(fsys, to); err != nil {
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
			err = vfs.LinkOrCopy(linkFallbackFS{fsys}, src, dst)
		default:
			err = vfs.Copy(fsys, src, dst)
		}
		if err != nil {
			return err
		}
	}
	return SyncDir(fsys, to)
}

func isImmutable(name string) bool {
	for _, suffix := range []string{".sst", ".blob", valueSuffix} {
		if len(name) > len(suffix) && name[len(name)-len(suffix):] == suffix {
			return true
		}
	}
	return false
}

// FS returns the file system that the store was opened with.
func (s *Store) FS() FS {
	if p, ok := s.opts.FS.(retryFS); ok {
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
