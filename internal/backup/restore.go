package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
)

const restoringSuffix = ".restoring"

// Restore copies the backup or checkpoint in from to the new directory to, which appears complete or not at all.
// It only reads the backup.
func Restore(from, to string) error {
	lacks := func(name string) bool {
		_, err := os.Stat(filepath.Join(from, name))
		return errors.Is(err, fs.ErrNotExist)
	}
	if lacks(Mark) && lacks(DefaultsFile) { // the first Open removes both
		return &engine.DirectoryError{Dir: from, Rule: "directory is not a backup, or is a backup that has been opened as a Log"}
	}
	before, err := os.Stat(from)
	if err != nil {
		return err
	}
	os.SameFile(before, before) // on Windows, only the first comparison reads the identity
	d := directory{fs: store.Disk(), dir: filepath.Clean(to)}
	if there, err := d.has(d.dir); err != nil {
		return err
	} else if there {
		return d.reject("directory exists; a restore never replaces data")
	}
	partial := d.dir + restoringSuffix
	if err := os.RemoveAll(partial); err != nil { // left by an interrupted restore
		return err
	}
	if err := diskfs.MakeDir(d.fs, filepath.Dir(partial)); err != nil {
		return err
	}
	if err := os.Mkdir(partial, before.Mode().Perm()&0o755|0o700); err != nil { // it may contain credentials
		return err
	}
	err = store.LinkDir(d.fs, from, partial)
	// A Run replaces the directory, and never changes it in place.
	if after, serr := os.Stat(from); serr != nil || !os.SameFile(before, after) {
		err = errors.Join(fmt.Errorf("%s was replaced by a newer backup during the copy; restore it again", from), serr)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	return d.rename(partial, d.dir)
}
