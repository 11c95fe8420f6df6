package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/directory/readonly"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
)

const restoringSuffix = ".restoring"

// Restore copies the backup or checkpoint in from to the new directory to, which appears complete or not at all.
// It only reads the backup, and fails if that is corrupt or incomplete. The copy of an encrypted backup has the same keys.
func Restore(ctx context.Context, from, to string, keys cryptfs.Keys) error {
	lacks := func(name string) bool {
		_, err := os.Stat(filepath.Join(from, name))
		return errors.Is(err, fs.ErrNotExist)
	}
	if lacks(Mark) && lacks(DefaultsFile) { // the first Open removes both
		return &engine.DirectoryError{Dir: from, Rule: "directory is not a backup, or is a backup that has been opened as a Log"}
	}
	if _, err := db.Unseal(nil, from, keys); err != nil {
		return err
	}
	before, err := os.Stat(from)
	if err != nil {
		return err
	}
	os.SameFile(before, before) // on Windows, only the first comparison reads the identity
	d := directory{fs: db.Disk(), dir: filepath.Clean(to)}
	if there, err := d.has(d.dir); err != nil {
		return err
	} else if there {
		return d.reject("directory exists; a restore never replaces data")
	}
	partial := d.dir + restoringSuffix
	if IsWithin(partial, from) || IsWithin(from, partial) {
		return d.reject("a restore works in %s, which overlaps the backup; specify another directory", partial)
	}
	if err := os.RemoveAll(partial); err != nil { // left by an interrupted restore
		return err
	}
	if err := diskfs.MakeDir(d.fs, filepath.Dir(partial)); err != nil {
		return err
	}
	if err := os.Mkdir(partial, diskfs.DirMode); err != nil {
		return err
	}
	err = db.LinkDir(d.fs, from, partial)
	// A Run replaces the directory, and never changes it in place.
	if after, serr := os.Stat(from); serr != nil || !os.SameFile(before, after) {
		err = errors.Join(fmt.Errorf("%s was replaced by a newer backup during the copy; restore it again", from), serr)
	}
	if err == nil {
		if err = verify(ctx, partial, keys); err != nil && ctx.Err() == nil {
			err = fmt.Errorf("backup %s failed verification (if there is no other, copy it with cp -a to use what is intact): %w", from, err)
		}
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	return d.rename(partial, d.dir)
}

// verify reads all local data of a backup without changing it.
func verify(ctx context.Context, dir string, keys cryptfs.Keys) (err error) {
	view, err := db.Unseal(nil, dir, keys)
	if err != nil {
		return err
	}
	view, dir, err = readonly.View(view, dir, memory.Default)
	if err != nil {
		return err
	}
	if err := RejectPartialCopy(view, dir); err != nil {
		return err
	}
	s, err := store.Open(db.Options{Dir: dir, FS: view, ReadOnly: true, Lock: io.NopCloser(nil)}) // no Log uses the copy yet
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if r, err := Load(s); err != nil {
		return err
	} else if r != nil && !r.Whole {
		return errors.New("the backup is unfinished")
	}
	_, err = s.Verify(ctx, func(base.PartitionID, store.Segment) error { return nil })
	return err
}

// RejectPartialCopy returns an error that matches storetype.ErrCorrupt if dir has the first files of a backup or checkpoint, but
// no database. Opening the store would create an empty one.
func RejectPartialCopy(fsys db.FS, dir string) error {
	for _, mark := range []string{Mark, DefaultsFile} {
		if info, err := fsys.Stat(fsys.PathJoin(dir, mark)); err != nil || info.IsDir() {
			continue // opening the store reports an unreadable directory
		}
		names, err := fsys.List(dir)
		if err != nil || slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, diskfs.ManifestMarkerPrefix) }) {
			return err
		}
		if slices.Contains(names, mark) { // Stat may ignore case
			return fmt.Errorf("%w: %s is a partial copy of a backup: it has %s, but %s* is missing; copy the backup again",
				storetype.ErrCorrupt, dir, mark, diskfs.ManifestMarkerPrefix)
		}
	}
	return nil
}
