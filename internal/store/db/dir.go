package db

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/vlog"
)

// LinkDir copies a directory in which no DB is open. Immutable files (sstables, blob files and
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
		case name == lockName, name == StagedRoot, name == salvage.KeptDir, info.Mode()&fs.ModeSocket != 0:
			continue
		case info.IsDir():
			err = LinkDir(fsys, src, dst)
		case IsImmutable(name):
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

// IsImmutable reports whether a name is that of an sstable, a blob file or a value log file.
func IsImmutable(name string) bool {
	for _, suffix := range []string{".sst", ".blob", vlog.Suffix} {
		if len(name) > len(suffix) && name[len(name)-len(suffix):] == suffix {
			return true
		}
	}
	return false
}

// OwnsFile reports whether a name in a directory is that of a store's data.
func OwnsFile(name string) bool {
	return IsImmutable(name) || name == vlog.Dir || name == integrity.SyncedName || integrity.IsWAL(name) || strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "marker.") || salvage.IsCopy(name)
}

// IsRestore reports whether a name is that of a subdirectory in which a restore from a bucket works.
func IsRestore(name string) bool { return name == RestoreUnfinishedDir || name == RestoreFinishedDir }

const (
	// StagedRoot is the subdirectory for the owner's temporary files, such as those of Raft snapshots.
	StagedRoot = "staged"
	// UnfinishedSuffix ends the name of a directory that is renamed once it is complete.
	UnfinishedSuffix = ".unfinished"
)

// A restore works inside its directory, which may be a mount point. It fills RestoreUnfinishedDir, renames that to
// RestoreFinishedDir, and then moves the files up.
const (
	RestoreUnfinishedDir = "restore.unfinished"
	RestoreFinishedDir   = "restore.finished"
)

// FS returns the file system that the store was opened with, wrapped in an inuse.Layer where that is needed.
func (db *DB) FS() FS { return db.inUse.IfNeeded() }

// ReadFS is FS for reading the store's files and their links in UploadDir. A read that meets damage records it.
func (db *DB) ReadFS() FS {
	return &integrity.ReadsFS{FS: db.FS(), Damaged: func(e *integrity.FileError) { db.fileDamaged(e.Path, e) }}
}

// FileAlerts reports obsolete files that cannot be removed, and a lack of file descriptors.
func (db *DB) FileAlerts() []string {
	alerts := db.inUse.Alerts()
	if db.files.Stalled() >= hungAfter {
		alerts = append(alerts, db.descriptorsError().Error())
	}
	return alerts
}

// ResolvePath returns the absolute form of path on the OS file system. On other file systems it
// only cleans the path.
func ResolvePath(fsys FS, path string) (string, error) {
	if vfs.Root(fsys) == vfs.Default {
		return filepath.Abs(path)
	}
	return fsys.PathJoin(path), nil
}

// RealPath is ResolvePath for an existing path, without symbolic links.
func RealPath(fsys FS, path string) (string, error) {
	path, err := ResolvePath(fsys, path)
	if err != nil || vfs.Root(fsys) != vfs.Default {
		return path, err
	}
	return filepath.EvalSymlinks(path)
}

// Checkpoint creates a consistent copy of the store in dir, which must not exist, while writes
// continue. The copy contains everything that was durable at the time of the call and opens as an
// independent DB. Files are hard-linked if the file system supports it. Each amend function may
// add files to the copy before it is renamed to dir.
func (db *DB) Checkpoint(dir string, amend ...func(unfinished string) error) (err error) {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	// Pebble panics when it cannot sync the new directory.
	defer db.RecoverPanic("creating a checkpoint", &err)
	if err := db.Failure(); err != nil {
		return err
	}
	if err := db.checkpoint(dir, amend); err != nil {
		return fmt.Errorf("checkpoint to %s: %w", dir, err)
	}
	return nil
}

func (db *DB) checkpoint(dir string, amend []func(unfinished string) error) error {
	fsys := db.opts.FS
	if _, err := fsys.Stat(dir); err == nil {
		return fs.ErrExist
	}
	parent := fsys.PathDir(dir)
	if err := diskfs.MakeDir(fsys, parent); err != nil {
		return err
	}
	// Rename the directory into place only when it is complete.
	unfinished := dir + UnfinishedSuffix
	if err := fsys.RemoveAll(unfinished); err != nil {
		return err
	}
	files := db.values.Files.Hold()
	defer db.values.Files.Release(files)
	err := db.flush()
	if err == nil {
		err = db.kv.Checkpoint(unfinished)
	}
	if err == nil {
		err = removeLogs(fsys, unfinished)
	}
	if err == nil {
		err = cryptfs.WriteKeys(fsys, unfinished)
	}
	if err == nil {
		err = db.values.LinkTo(fsys, unfinished)
	}
	for _, fn := range amend {
		if err == nil {
			err = fn(unfinished)
		}
	}
	// After a failure nothing reaches the disk, so the copy may lack durable data.
	if err = errors.Join(err, db.Failure()); err == nil {
		err = fsys.Rename(unfinished, dir)
	}
	if err != nil {
		return errors.Join(err, fsys.RemoveAll(unfinished))
	}
	return diskfs.SyncDir(fsys, parent)
}

// removeLogs removes the write-ahead logs from a checkpoint, whose sstables hold everything flushed
// earlier. Pebble copies a write-ahead log during concurrent writes, so the copy may have a hole
// and fail to open.
func removeLogs(fsys FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasSuffix(name, ".log") {
			if err := fsys.Remove(fsys.PathJoin(dir, name)); err != nil {
				return err
			}
		}
	}
	return diskfs.SyncDir(fsys, dir)
}

// Flush writes the memtables to sstables and returns when they are durable.
func (db *DB) Flush() error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	return db.flush()
}

func (db *DB) flush() (err error) {
	defer db.FailOnPanic("flushing", &err)
	if err := db.Failure(); err != nil {
		return err
	}
	db.CloseRetired()
	defer db.compactions.StartPass() // the caller may rely on the compactions that follow a flush
	// After a failure the flush goes to memory.
	return errors.Join(db.kv.Flush(), db.Failure())
}
