package db

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
)

// ErrAcceptLoss ends the error about a loss that only the owner can accept.
var ErrAcceptLoss = errors.New(`if there is no other replica, close the Log and run "leat salvage" to see and accept the loss`)

// errSalvageLoses ends the salvage of an Open that would give up the data of a file that may still be put back.
var errSalvageLoses = errors.New(`without the file some data is lost; if there is no copy, run "leat salvage" to see and accept the loss`)

// salvageAtOpen is verifyFiles, but first replaces the damaged sstables and blob files. It returns the listing
// that it has verified.
func (db *DB) salvageAtOpen(lock *pebble.Lock) (verified integrity.Verified, names []string, err error) {
	verified, names, err = db.verifyFiles(lock)
	found, isDamage := errors.AsType[*integrity.DamagedError](err)
	unsalvageable := err != nil && !isDamage
	readableAsIs := err == nil && db.opts.ReadOnly
	if !db.opts.Salvage || unsalvageable || readableAsIs {
		return verified, names, err
	}
	// Even if the verification has passed, a read of the last run may have recorded a file as damaged.
	ctx, began := context.Background(), time.Now()
	damaged, failed := db.damagedTables(ctx, db.damages.record.Names(), found)
	// The recorded files can be read again, or are gone. Value log files stay recorded, because they were not read
	// here.
	if failed == nil && len(damaged) == 0 {
		return verified, names, db.damages.record.Remove(slices.DeleteFunc(db.damages.record.Names(), isValueFile)...)
	}
	var c salvaged
	if failed == nil {
		db.opts.Logger.Info("salvaging damaged files", "dir", db.opts.Dir, "files", damaged)
		c, failed = db.salvageCopy(ctx, damaged)
	}
	// A file is missing or has the wrong size, as after an incomplete copy of the directory. The owner may still have
	// the file, and a standalone store has no replica, so Open does not give up the data by itself.
	if failed == nil && c.lossy && isDamage && found.Incomplete && !db.opts.Clustered {
		failed = errSalvageLoses
	}
	if failed != nil {
		failed = errors.Join(failed, salvage.Discard(db.plainFS, db.opts.Dir))
		// Only the copy was changed. If the original has passed the verification, it can still be opened, and only the
		// reads of the damaged parts fail.
		if err != nil {
			return verified, names, fmt.Errorf("%w; %w", err, failed)
		}
		db.opts.Logger.Error("salvage failed; opening with the damaged files", "dir", db.opts.Dir, "files", damaged, "err", failed.Error())
		return verified, names, nil
	}
	if err := errors.Join(salvage.Swap(db.plainFS, db.opts.Dir, c.files), db.damages.record.Load()); err != nil {
		return verified, names, fmt.Errorf("replacing the damaged files: %w", err)
	}
	db.opts.Logger.Warn("damaged files were salvaged", "dir", db.opts.Dir, "files", c.files, "lossless", !c.lossy, "took", time.Since(began))
	for _, name := range c.files {
		path := db.plainFS.PathJoin(db.opts.Dir, name)
		db.report(path, Damage{File: path, Err: fmt.Errorf("%w: Open has salvaged %s", storetype.ErrCorrupt, path), Salvaged: true})
	}
	return db.verifyFiles(lock)
}

// Opened is a store that embeds its DB.
type Opened interface {
	Close() error
	DamagedValueFiles() []string
	checkValueFiles(context.Context) error
}

// Salvage lets the owner of a closed store see what is lost, and accept it. It salvages a copy as Open would, opens the
// copy and calls accept, which gets the base names of the damaged sstables and blob files. If accept returns keep, the copy
// with its changes replaces the store. Otherwise nothing changes.
//
// Salvage reads the files that were recorded as damaged. If there are none or full is set, it reads all, and tells accept
// to do the same.
func Salvage[S Opened](ctx context.Context, opts Options, full bool, open func(Options) (S, error),
	accept func(store S, damaged []string, full bool) (keep bool, err error)) (err error) {
	db, err := newDB(opts)
	if err != nil {
		return err
	}
	defer db.inUse.Stop()
	lock, err := db.lockDirectory()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, salvage.Discard(db.plainFS, db.opts.Dir), lock.Close()) }()
	_, names, err := db.verifyFiles(lock)
	found, isDamage := errors.AsType[*integrity.DamagedError](err)
	if err != nil && !isDamage {
		return err
	}
	suspects := db.damages.record.Names()
	full = full || len(suspects) == 0 && !isDamage
	if full {
		db.opts.Logger.Info("reading all files", "dir", db.opts.Dir)
		suspects = names
	}
	damaged, err := db.damagedTables(ctx, suspects, found)
	if err != nil {
		return err
	}
	c, err := db.salvageCopy(ctx, damaged)
	if err != nil {
		return err
	}
	opened, err := open(db.copyOptions(c.dir))
	if err != nil {
		return err
	}
	kept := slices.Concat(c.files, opened.DamagedValueFiles())
	keep, err := accept(opened, c.files, full)
	if err == nil && keep {
		kept = append(kept, opened.DamagedValueFiles()...)
		err = opened.checkValueFiles(ctx) // which removes those whose holes were filled
	}
	if err = errors.Join(err, opened.Close(), ctx.Err()); err != nil || !keep {
		return err
	}
	slices.Sort(kept)
	return salvage.Swap(db.plainFS, db.opts.Dir, slices.Compact(kept))
}

func isValueFile(name string) bool {
	_, ok := vlog.FileNumber(name)
	return ok
}

// damagedTables returns the sstables and blob files among suspects that cannot be read, and those that Verify has found.
func (db *DB) damagedTables(ctx context.Context, suspects []string, found *integrity.DamagedError) (damaged []string, err error) {
	if found != nil {
		damaged = slices.Clone(found.Files)
	}
	for _, name := range suspects {
		if !integrity.IsData(name) || !diskfs.IsTable(name) || slices.Contains(damaged, name) {
			continue
		}
		switch err := db.checkFile(db.opts.Dir, name); {
		case errors.Is(err, fs.ErrNotExist): // Verify has found it, if it is needed
		case salvage.IsDamage(err):
			damaged = append(damaged, name)
		case err != nil || ctx.Err() != nil:
			return nil, errors.Join(err, ctx.Err())
		}
	}
	return damaged, nil
}

func (db *DB) checkFile(dir, name string) error {
	return salvage.Check(db.plainFS, db.plainFS.PathJoin(dir, name), PebbleOptions(db).MakeReaderOptions())
}

// salvaged is a verified copy of a store that has no damaged sstable or blob file.
type salvaged struct {
	dir   string
	files []string // that it has replaced
	lossy bool
}

// salvageCopy salvages a copy of the directory. It starts again whenever it meets another damaged file.
func (db *DB) salvageCopy(ctx context.Context, damaged []string) (c salvaged, err error) {
	for {
		c.dir, err = salvage.Link(db.plainFS, db.opts.Dir)
		if err != nil {
			return c, fmt.Errorf("copying the directory: %w", err)
		}
		record := integrity.NewRecord(db.plainFS, c.dir)
		err = errors.Join(db.repairCopy(ctx, &c, damaged), record.Load())
		// The repair reads other files to derive the lost keys, and may find one of those damaged too. It then starts
		// again on a new copy, with the longer list. The list grows each time, so the loop ends.
		more := record.Names()
		if found, ok := errors.AsType[*integrity.DamagedError](err); ok {
			more = append(more, found.Files...)
		}
		more = slices.DeleteFunc(more, func(name string) bool {
			_, missing := db.plainFS.Stat(db.plainFS.PathJoin(db.opts.Dir, name)) // a file of the copy's own
			return isValueFile(name) || slices.Contains(damaged, name) || missing != nil
		})
		if len(more) > 0 && ctx.Err() == nil {
			damaged = append(slices.Clip(damaged), more...)
			continue
		}
		// The copy's record of damaged files will replace the original's. The value log files were not repaired, so
		// they must be on it.
		for _, name := range db.damages.record.Names() {
			if err == nil && isValueFile(name) {
				err = record.Add(name)
			}
		}
		return c, err
	}
}

// Options returns the options for a copy, which the lock of the original covers.
func (db *DB) copyOptions(dir string) Options {
	return Options{Dir: dir, FS: db.inUse.Unwrap(), Lock: io.NopCloser(nil), Clock: db.opts.Clock, Guard: db.opts.Guard, Logger: db.opts.Logger,
		Memory: db.opts.Memory, MemTableBytes: db.opts.MemTableBytes, Shrink: db.opts.Shrink, ApartBytes: db.opts.ApartBytes, Segments: db.opts.Segments,
		exposed: db.opts.exposed}
}

// repairCopy runs the steps of package salvage on a new copy, and verifies the result.
func (db *DB) repairCopy(ctx context.Context, c *salvaged, damaged []string) error {
	opts := db.copyOptions(c.dir)
	opts.salvaging = true
	var plan *salvage.Plan
	err := withClosedDB(opts, func(closed *DB, lock *pebble.Lock) (err error) {
		o, release := readOnlyOptions(closed, lock)
		defer release()
		plan, err = salvage.StandIn(ctx, closed.opts.FS, c.dir, o, damaged)
		return err
	})
	if err != nil {
		return err
	}
	open, err := Open(opts)
	if err != nil {
		return err
	}
	c.files = plan.Files
	c.lossy, err = plan.Finish(ctx, salvageDB(open))
	if err := errors.Join(err, open.closeUnowned()); err != nil {
		return err
	}
	return withClosedDB(opts, func(closed *DB, lock *pebble.Lock) error {
		_, names, err := closed.verifyFiles(lock)
		for _, name := range names {
			if _, isNew := db.plainFS.Stat(db.plainFS.PathJoin(db.opts.Dir, name)); err == nil && isNew != nil && diskfs.IsTable(name) {
				err = db.checkFile(c.dir, name)
			}
		}
		return err
	})
}

// withClosedDB calls fn with a locked store whose database is not open.
func withClosedDB(opts Options, fn func(*DB, *pebble.Lock) error) error {
	db, err := newDB(opts)
	if err != nil {
		return err
	}
	defer db.inUse.Stop()
	lock, err := db.lockDirectory()
	if err != nil {
		return err
	}
	return errors.Join(fn(db, lock), lock.Close())
}

// readOnlyOptions returns the options for a read-only Open of Pebble. Call release after that has closed.
func readOnlyOptions(db *DB, lock *pebble.Lock) (o *pebble.Options, release func()) {
	never := tuning.NewScheduler(db.blobs, func() bool { return true })
	o = PebbleOptions(db)
	o.Lock, o.Experimental.CompactionScheduler = lock, never
	return o, never.Unregister
}

// salvageDB returns the database of a store with Options.salvaging, which has no Tap.
func salvageDB(db *DB) salvage.DB {
	return salvage.DB{Pebble: kv.PebbleDB(db.kv), FS: db.opts.FS, Dir: db.opts.Dir, Logger: db.opts.Logger, ReadBatch: db.readReferenced,
		Compact: func(ctx context.Context, from, to []byte) error { return db.compactions.Compact(ctx, db.kv, from, to) },
		EnableHoles: func() error {
			if db.format.version.Load() == 0 { // the settings may have been in doubt at Open
				if err := db.checkFormat(); err != nil {
					return err
				}
			}
			return db.RaiseFormat(FormatValues)
		},
	}
}

// readReferenced returns the batch that the value of a data key is or refers to. It waits for a download.
func (db *DB) readReferenced(ctx context.Context, id base.PartitionID, value []byte) ([]byte, error) {
	if ref, ok := vlog.DecodeRef(value); ok {
		d, batch := &DataIter{db: db}, make([]byte, ref.Size)
		return batch, errors.Join(d.readValue(&ref, batch), d.closeFile())
	}
	ref, remote := layout.DecodeRemoteRef(value)
	if !remote {
		return value, nil
	}
	if db.opts.Segments == nil {
		return nil, errNoSegments
	}
	for ready := make(chan struct{}, 1); ; {
		segment, err := db.opts.Segments.Get(id, ref.Segment, ref.Position, func() { base.Signal(ready) })
		if err == nil {
			if ref.Position+ref.Size == ref.Segment.Size {
				db.opts.Segments.Done(id, ref.Segment)
			}
			return segment[ref.Position:][:ref.Size], nil
		} else if !errors.Is(err, storetype.ErrDownloading) {
			return nil, err
		}
		select {
		case <-ready:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
