package salvage

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/vlog"
)

// KeptDir is the subdirectory that keeps the files which the last salvage has replaced.
const KeptDir = "damaged"

// The copy is a subdirectory, because the directory itself may be a mount point and may have files of the program.
// Its name tells how far the salvage has come.
const (
	unfinishedDir = "salvage.unfinished" // the copy may be discarded
	finishedDir   = "salvage.finished"   // the copy is complete, and the original's files are being removed
	movingDir     = "salvage.moving"     // the copy's files are being moved up
)

// IsCopy reports whether a name is that of a copy, for which Resume must be called before the store opens.
func IsCopy(name string) bool {
	return name == unfinishedDir || name == finishedDir || name == movingDir
}

// Link makes a copy of the closed store in dir, and returns its path.
func Link(fsys vfs.FS, dir string) (path string, err error) {
	path = fsys.PathJoin(dir, unfinishedDir)
	if err := Discard(fsys, dir); err != nil {
		return "", err
	}
	return path, eachFile(fsys, dir, path, func(name, from, to string) error {
		switch {
		case integrity.IsData(name):
			return vfs.LinkOrCopy(fsys, from, to)
		case name == integrity.RecordName, integrity.IsOptions(name):
			return nil
		}
		err := vfs.Copy(fsys, from, to)
		if name == integrity.SyncedName && errors.Is(err, storetype.ErrCorrupt) {
			return ignoreMissing(fsys.Remove(to)) // the store does without it
		}
		return err
	})
}

// Discard removes a copy that is not finished.
func Discard(fsys vfs.FS, dir string) error {
	return ignoreMissing(fsys.RemoveAll(fsys.PathJoin(dir, unfinishedDir)))
}

// Swap replaces the files of the store in dir with those of its copy, which must be closed. It keeps the named
// files of the original in KeptDir.
func Swap(fsys vfs.FS, dir string, damaged []string) error {
	if err := keep(fsys, dir, damaged); err != nil {
		return err
	}
	if err := rename(fsys, dir, unfinishedDir, finishedDir); err != nil {
		return err
	}
	return Resume(fsys, dir)
}

// Resume completes a Swap that was interrupted, and removes a copy that is not finished.
func Resume(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	// After a power loss in a rename, the copy may have its old and its new name. The other name must not outlive this
	// call, or a later one would replace newer files with the copy's.
	if err := Discard(fsys, dir); err != nil {
		return err
	}
	if slices.Contains(names, finishedDir) {
		if err := eachFile(fsys, dir, dir, func(_, path, _ string) error { return fsys.Remove(path) }); err != nil {
			return err
		}
		if err := rename(fsys, dir, finishedDir, movingDir); err != nil {
			return err
		}
	} else if !slices.Contains(names, movingDir) {
		return nil
	}
	// A rename between two directories is not atomic in a power loss, so the copy keeps its names until the end.
	err = eachFile(fsys, fsys.PathJoin(dir, movingDir), dir, func(_, from, to string) error {
		if err := ignoreMissing(fsys.Remove(to)); err != nil {
			return err
		}
		return vfs.LinkOrCopy(fsys, from, to)
	})
	if err == nil {
		err = rename(fsys, dir, movingDir, unfinishedDir)
	}
	if err != nil {
		return err
	}
	return Discard(fsys, dir)
}

// keep replaces the contents of KeptDir with links to some files, so that a failing disk does not fill up with them.
func keep(fsys vfs.FS, dir string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	kept := fsys.PathJoin(dir, KeptDir)
	if err := RemoveKept(fsys, dir); err != nil {
		return err
	}
	if err := diskfs.MakeDir(fsys, kept); err != nil {
		return err
	}
	for _, name := range names {
		err := vfs.LinkOrCopy(fsys, fsys.PathJoin(dir, integrity.RelativePath(fsys, name)), fsys.PathJoin(kept, name))
		if ignoreMissing(err) != nil && !errors.Is(err, storetype.ErrCorrupt) { // a copy ends at the first bad sector
			return err
		}
	}
	return diskfs.SyncDir(fsys, kept)
}

// RemoveKept removes the files that the last salvage has kept.
func RemoveKept(fsys vfs.FS, dir string) error {
	kept := fsys.PathJoin(dir, KeptDir)
	names, err := fsys.List(kept)
	for _, name := range names {
		if integrity.IsData(name) { // the program may have a directory of that name too
			err = errors.Join(err, fsys.Remove(fsys.PathJoin(kept, name)))
		}
	}
	return ignoreMissing(err)
}

// eachFile calls fn for each file of the store in from, with the path that it would have in to. It creates and
// syncs the directories of to.
func eachFile(fsys vfs.FS, from, to string, fn func(name, from, to string) error) error {
	for _, sub := range []string{"", vlog.Dir} {
		from, to := fsys.PathJoin(from, sub), fsys.PathJoin(to, sub)
		names, err := fsys.List(from)
		if sub == vlog.Dir && errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err == nil {
			err = diskfs.MakeDir(fsys, to)
		}
		for _, name := range names {
			if err == nil && integrity.IsDatabase(name) {
				err = fn(name, fsys.PathJoin(from, name), fsys.PathJoin(to, name))
			}
		}
		if err == nil {
			err = diskfs.SyncDir(fsys, to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func rename(fsys vfs.FS, dir, from, to string) error {
	if err := fsys.Rename(fsys.PathJoin(dir, from), fsys.PathJoin(dir, to)); err != nil {
		return err
	}
	return diskfs.SyncDir(fsys, dir)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
