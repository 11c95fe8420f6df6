package diskfs

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// DirMode is the mode of the directories that leat creates. It keeps other users from their files.
const DirMode = 0o700

// MakeDir creates a directory and its parents durably. Losing the entry of any of them would lose
// the directory's contents. An existing directory keeps its mode.
func MakeDir(fsys vfs.FS, dir string) error {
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
	if err := fsys.MkdirAll(dir, DirMode); err != nil {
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
func SyncDir(fsys vfs.FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
