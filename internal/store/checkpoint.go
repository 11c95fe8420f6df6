package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Checkpoint makes a consistent copy in a directory that must not exist, while
// writes go on: it holds everything that was durable when it was called and
// opens as a Store of its own. Files are hard links where the file system has
// them. Each amend function may add files to the copy before it is renamed to dir.
func (s *Store) Checkpoint(dir string, amend ...func(unfinished string) error) (err error) {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	// Pebble panics when it cannot sync the new directory.
	defer s.caught("making a checkpoint", &err)
	if err := s.usableDisk(); err != nil {
		return err
	}
	if err := s.checkpoint(dir, amend); err != nil {
		return fmt.Errorf("checkpoint to %s: %w", dir, err)
	}
	return nil
}

func (s *Store) checkpoint(dir string, amend []func(unfinished string) error) error {
	fsys := s.opts.FS
	if _, err := fsys.Stat(dir); err == nil {
		return fs.ErrExist
	}
	parent := fsys.PathDir(dir)
	if err := makeDir(fsys, parent); err != nil {
		return err
	}
	// It gets its name once it is whole.
	unfinished := dir + unfinishedSuffix
	if err := fsys.RemoveAll(unfinished); err != nil {
		return err
	}
	files := s.values.files.hold()
	defer s.values.files.release(files)
	err := s.flush()
	if err == nil {
		err = s.db.Checkpoint(unfinished)
	}
	if err == nil {
		err = removeLogs(fsys, unfinished)
	}
	if err == nil {
		err = s.values.linkTo(fsys, unfinished)
	}
	for _, fn := range amend {
		if err == nil {
			err = fn(unfinished)
		}
	}
	// The disk stood still since the failure: the copy may lack what was durable.
	if err = errors.Join(err, s.usableDisk()); err == nil {
		err = fsys.Rename(unfinished, dir)
	}
	if err != nil {
		return errors.Join(err, fsys.RemoveAll(unfinished))
	}
	return SyncDir(fsys, parent)
}

// removeLogs leaves a copy of the database with its tables, which hold all that was
// flushed before. Pebble copies a write-ahead log while others write to it: the copy may
// have a hole, and would not open.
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
	return SyncDir(fsys, dir)
}

// linkTo gives a copy of the database the files that it may refer to, which the caller
// holds.
func (l *valueLog) linkTo(fsys FS, dir string) error {
	// Nobody writes to them any more, here or there.
	last, err := l.seal()
	if err != nil {
		return err
	}
	names, err := fsys.List(l.dir) // those included that wait to be removed
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	to := fsys.PathJoin(dir, valueDir)
	if err := fsys.MkdirAll(to, 0o755); err != nil {
		return err
	}
	for _, name := range names {
		if n, ok := valueFileNumber(name); !ok || n > last {
			continue
		}
		err := vfs.LinkOrCopy(fsys, fsys.PathJoin(l.dir, name), fsys.PathJoin(to, name))
		// One that was kept for readers from before the caller's hold may go at any time.
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return errors.Join(SyncDir(fsys, to), SyncDir(fsys, dir))
}

// Flush writes the memtables to tables and returns when they are durable.
func (s *Store) Flush() error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	return s.flush()
}

func (s *Store) flush() (err error) {
	defer s.failOnPanic("flushing", &err)
	if err := s.usableDisk(); err != nil {
		return err
	}
	// After a failure the flush goes to memory.
	return errors.Join(s.db.Flush(), s.usableDisk())
}
