package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/inuse"
	"github.com/leatlog/leat/internal/store/volume"
)

const (
	unfinishedSuffix = ".unfinished"
	previousSuffix   = ".previous"
	scratchSuffix    = unfinishedSuffix + ".tmp"
	lockSuffix       = ".lock"
	// scratchesMax is the number of scratch directories that can exist while their files are in use.
	scratchesMax = 8
	// Mark is the name of the marker file that a backup contains until a Log opens it.
	Mark = "BACKUP"
)

// directory is the destination of a backup.
type directory struct {
	fs     db.FS // without encryption
	keys   cryptfs.Keys
	dir    string
	clock  base.Clock
	logger *slog.Logger

	view    db.FS // through which the files of the unfinished directory are used
	created bool  // this Run created the unfinished directory
	corrupt error // why this Run did not reuse the previous backup
}

func (d *directory) unfinished() string { return d.dir + unfinishedSuffix }
func (d *directory) previous() string   { return d.dir + previousSuffix }

// clearScratch removes the scratch directories, and returns a name for the next. A directory has such a name while it is
// linked or removed file by file. No other name ever holds a partial store, which could be mistaken for a complete one.
//
// A directory with a file that another program has open is left for a later call.
func (d *directory) clearScratch() (free string, err error) {
	var busy error
	for i := range scratchesMax {
		path := d.dir + scratchSuffix
		if i > 0 {
			path += strconv.Itoa(i)
		}
		switch err := inuse.Retrying(d.fs).RemoveAll(path); {
		case inuse.Is(err):
			busy = err
			d.logger.Warn("removing an obsolete file failed; retrying", "file", path, "err", err)
		case err != nil:
			return "", err
		case free == "":
			free = path
		}
	}
	if free == "" {
		return "", busy
	}
	return free, nil
}

// lock excludes other Runs from all of the backup's paths.
func (d *directory) lock() (io.Closer, error) {
	if err := d.checkOwnership(); err != nil {
		return nil, err
	}
	lock, err := db.LockFile(d.fs, d.dir+lockSuffix)
	if err != nil {
		return nil, fmt.Errorf("backup to %s: %w", d.dir, err)
	}
	return lock, nil
}

// checkOwnership rejects a path that no Run has used and that holds other data. It runs before lock
// creates the lock file next to that path.
func (d *directory) checkOwnership() error {
	info, err := d.fs.Stat(d.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("backup to %s: %w", d.dir, err)
	}
	if !info.IsDir() {
		return d.reject("path is a file; specify a directory")
	}
	if locked, err := d.has(d.dir + lockSuffix); locked || err != nil {
		return err // a Run may be renaming it; recoverDir checks under the lock
	}
	names, err := d.fs.List(d.dir)
	if err != nil || len(names) == 0 {
		return err
	}
	return d.replaceable(d.dir)
}

// rename renames a path durably.
func (d *directory) rename(from, to string) error {
	if err := inuse.Retrying(d.fs).Rename(from, to); err != nil {
		return err
	}
	return diskfs.SyncDir(d.fs, d.fs.PathDir(to))
}

// remove removes a directory, if it exists, atomically with respect to crashes.
func (d *directory) remove(path string) error {
	if there, err := d.has(path); !there {
		return err
	}
	scratch, err := d.clearScratch()
	if err != nil {
		return err
	}
	if err := d.rename(path, scratch); err != nil {
		return err
	}
	if _, err := d.clearScratch(); !inuse.Is(err) {
		return err
	}
	return nil
}

func (d *directory) has(path string) (bool, error) {
	_, err := d.fs.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (d *directory) reject(format string, args ...any) error {
	return &engine.DirectoryError{Dir: d.dir, Rule: fmt.Sprintf(format, args...)}
}

// open returns the store for the next backup, initialized with the contents of the previous backup.
// If that is corrupt, or load finds it so, it calls load with an empty store and returns that.
func (d *directory) open(load func(*store.Store) error) (*store.Store, error) {
	whole, err := d.recoverDir()
	if err != nil {
		return nil, err
	}
	scratch, err := d.clearScratch()
	if err != nil {
		return nil, err
	}
	begun, err := d.has(d.unfinished())
	if err != nil {
		return nil, err
	}
	d.created = !begun
	if !begun && whole {
		if _, err := db.Unseal(d.fs, d.dir, d.keys); err != nil {
			return nil, err
		}
		if err := d.linkTo(scratch); err != nil {
			return nil, errors.Join(err, inuse.Retrying(d.fs).RemoveAll(scratch))
		}
		if err := d.rename(scratch, d.unfinished()); err != nil {
			return nil, err
		}
	}
	s, err := d.openStore(load)
	if errors.Is(err, storetype.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) {
		d.corrupt = err
		d.logger.Warn("existing backup data is corrupt; starting a full backup", "dir", d.unfinished(), "err", err)
		if err = d.remove(d.unfinished()); err == nil {
			s, err = d.openStore(load)
		}
	}
	return s, err
}

// linkTo links the backup into a directory that is no more accessible to others.
func (d *directory) linkTo(scratch string) error {
	info, err := d.fs.Stat(d.dir)
	if err != nil {
		return err
	}
	if err := d.fs.MkdirAll(scratch, info.Mode().Perm()&0o755|0o700); err != nil {
		return err
	}
	return db.LinkDir(d.fs, d.dir, scratch)
}

// makePrivate restricts the unfinished backup to its owner. Only the OS file system has modes.
func (d *directory) makePrivate() error {
	if d.fs != db.Disk() {
		return nil
	}
	return os.Chmod(d.unfinished(), 0o700)
}

func (d *directory) openStore(load func(*store.Store) error) (_ *store.Store, err error) {
	d.view, err = db.UnsealForWrite(d.fs, d.unfinished(), d.keys, nil)
	if err != nil {
		return nil, err
	}
	s, err := store.Open(db.Options{Dir: d.unfinished(), FS: d.view, Clock: d.clock, Logger: d.logger,
		CacheBytes: 8 << 20, MemTableBytes: 4 << 20, TailCacheBytes: 1 << 20})
	if err != nil {
		return nil, err
	}
	if err = s.CheckValueFiles(); err == nil {
		err = load(s)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// recoverDir recovers from an interrupted finish and reports whether the destination holds a
// backup. It does not modify a directory with other contents.
func (d *directory) recoverDir() (whole bool, err error) {
	there, err := d.has(d.dir)
	if err != nil {
		return false, err
	}
	before, err := d.has(d.previous())
	if before {
		err = d.replaceable(d.previous())
	}
	if err != nil {
		return false, err
	}
	switch {
	case !there && before: // the process exited between the two renames in finish
		if err := inuse.Retrying(d.fs).Rename(d.previous(), d.dir); err != nil {
			return false, err
		}
	case !there:
		return false, nil
	}
	names, err := d.fs.List(d.dir)
	if err != nil {
		return false, err
	}
	if len(names) == 0 {
		if err := d.fs.Remove(d.dir); err != nil { // probably a mount point
			return false, d.reject("directory is empty but cannot be replaced (%v); specify a subdirectory", err)
		}
		return false, nil
	}
	if err := d.replaceable(d.dir); err != nil {
		return false, err
	}
	if there && before {
		return true, d.remove(d.previous())
	}
	return true, nil
}

// replaceable returns an error unless dir is a backup that no Log has opened.
func (d *directory) replaceable(dir string) error {
	marked, err := d.has(d.fs.PathJoin(dir, Mark))
	if err == nil && !marked {
		err = &engine.DirectoryError{Dir: dir, Rule: "directory is not empty and is not a backup, or is a backup that has been opened as a Log; specify " +
			"another directory"}
	}
	return err
}

// mark writes the human-readable marker file.
func (d *directory) mark(r *Record) error {
	return writeFile(d.fs, d.unfinished(), Mark, fmt.Appendf(nil, "This is a backup of cluster %s, as it was at %s.\nleat serve --dir opens it; it is none any more then.\n",
		r.Cluster, r.AsOf.Format(time.RFC3339)))
}

// finish renames the unfinished backup to its final name. The store must be closed.
func (d *directory) finish() error {
	there, err := d.has(d.dir)
	if err != nil {
		return err
	}
	if there {
		if err := d.replaceable(d.dir); err != nil { // a Log opened it during the Run
			return err
		}
		if err := inuse.Retrying(d.fs).Rename(d.dir, d.previous()); err != nil {
			return err
		}
	}
	if err := d.rename(d.unfinished(), d.dir); err != nil {
		return err
	}
	return d.remove(d.previous())
}

// failed adds recovery advice to err. It removes what the next Run cannot resume.
func (d *directory) failed(err error) error {
	if errors.Is(err, ErrSuperseded) {
		return errors.Join(err, d.remove(d.unfinished()), d.remove(d.dir))
	}
	if unusable := new(engine.DirectoryError); errors.As(err, &unusable) {
		if d.created {
			err = errors.Join(err, d.remove(d.unfinished()))
		}
		return err
	}
	if volume.IsNoSpace(err) {
		return errors.Join(fmt.Errorf("backup to %s: disk full; the partial backup was removed: %w", d.dir, err), d.remove(d.unfinished()))
	}
	return fmt.Errorf("backup to %s: incomplete; the next backup resumes from the data already copied: %w", d.dir, err)
}
