package replication

import (
	"errors"
	"io"
	"os"

	"github.com/lni/vfs"
)

// CopyDir durably copies the directory of a stopped Node, which is small. A missing source is not
// an error. A nil fs means the operating system's file system.
func CopyDir(fs *FS, from, to string) error {
	if fs == nil {
		fs = osFS()
	}
	return copyDir(fs.fs, from, to)
}

func copyDir(fs vfs.FS, from, to string) error {
	names, err := fs.List(from)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = mkdirSynced(fs, to)
	}
	for _, name := range names {
		if err != nil {
			return err
		}
		var stat os.FileInfo
		source, target := fs.PathJoin(from, name), fs.PathJoin(to, name)
		if stat, err = fs.Stat(source); err == nil && stat.IsDir() {
			err = copyDir(fs, source, target)
		} else if err == nil {
			err = copyFile(fs, source, target)
		}
	}
	if err != nil {
		return err
	}
	d, err := fs.OpenDir(to)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func copyFile(fs vfs.FS, from, to string) error {
	in, err := fs.Open(from)
	if err != nil {
		return err
	}
	out, err := fs.Create(to)
	if err != nil {
		return errors.Join(err, in.Close())
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close(), in.Close())
}
