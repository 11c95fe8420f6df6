package db

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/vlog"
)

// verifyFiles completes an interrupted salvage, and then checks the directory before anything else in it changes. It
// returns the listing that it has checked.
func (db *DB) verifyFiles(lock *pebble.Lock) (verified integrity.Verified, names []string, err error) {
	names, err = db.plainFS.List(db.opts.Dir)
	if err == nil && slices.ContainsFunc(names, cryptfs.IsKeyFile) {
		err = cryptfs.RejectEncrypted(db.plainFS, db.opts.Dir) // every file would look damaged
	}
	if err == nil && slices.ContainsFunc(names, salvage.IsCopy) {
		if err = salvage.Resume(db.plainFS, db.opts.Dir); err == nil {
			names, err = db.plainFS.List(db.opts.Dir)
		}
	}
	if err == nil && slices.Contains(names, integrity.RecordName) {
		err = db.damages.record.Load()
	}
	if err != nil {
		return verified, nil, err
	}
	o, release := readOnlyOptions(db, lock)
	defer release()
	verified, err = integrity.Verify(integrity.Options{FS: db.plainFS, Dir: db.opts.Dir, Names: names, Pebble: o,
		Read: func(p *pebble.DB) error { return (&DB{opts: db.opts, kv: kv.DBOf(p)}).readMetadata() }})
	if err != nil {
		err = cmp.Or(cryptfs.RejectLostKeys(db.plainFS, db.opts.Dir), err)
	}
	return verified, names, err
}

// readMetadata reads the keys on which the later steps of Open depend.
func (db *DB) readMetadata() error {
	all, err := db.settings(keys.KindMeta)
	if err == nil {
		_, err = db.settings(keys.KindMetaCopy)
	}
	if err != nil {
		return err
	}
	format := slices.IndexFunc(all, func(v setting) bool { return string(v.name) == FormatKey })
	if format < 0 {
		return nil // checkFormat decides
	}
	if err := readableFormat(all[format].value); err != nil {
		return err
	}
	ids, err := db.ShardIDs()
	for i := 0; i < len(ids) && err == nil; i++ {
		_, err = db.ReplicasOf(ids[i])
	}
	return err
}

// CheckFiles fails the store if its directory or files were deleted or replaced. A store that writes notices that
// by itself. CheckFiles returns an error only if it could not check, because ctx has ended, file descriptors are
// lacking or the disk hangs; see Failure.
func (db *DB) CheckFiles(ctx context.Context) error {
	checking, cancel := context.WithTimeout(ctx, hungAfter)
	defer cancel()
	switch {
	case db.watcher.Check(checking) == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case db.files.Stalled() > 0:
		return db.descriptorsError()
	}
	return fmt.Errorf("the file system of %s has not responded for %v; check the disk", db.opts.Dir, hungAfter)
}

// CheckValueFiles returns ErrCorrupt if a value log file is missing. It does not read the files.
// The store must not be in concurrent use.
func (db *DB) CheckValueFiles() error {
	missing, err := db.missingValueFiles()
	if len(missing) > 0 {
		return db.missingValueFileError(missing[0])
	}
	return err
}

// findMissingValueFiles tracks the missing value log files as empty ones, which checkValueFiles reports.
func (db *DB) findMissingValueFiles() error {
	missing, err := db.missingValueFiles()
	for _, n := range missing {
		db.values.AddMissing(n)
	}
	if errors.Is(err, storetype.ErrCorrupt) {
		return nil // recorded by fileDamaged
	}
	return err
}

// missingValueFiles returns the files in the value log's index that Open found missing or empty.
func (db *DB) missingValueFiles() (missing []uint64, err error) {
	if err := db.BeginRead(); err != nil {
		return nil, err
	}
	defer db.EndRead()
	defer db.RecoverPanic("reading the value log index", &err)
	// Higher files are not checked, so that a malformed key cannot use up the file numbers or make n overflow.
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindValue}, UpperBound: keys.Value(math.MaxInt64, 0, 0)})
	if err != nil {
		return nil, db.ReadError("the value log index", err)
	}
	defer func() { err = errors.Join(err, db.ReadError("the value log index", it.Close())) }()
	for n := uint64(0); ; n++ {
		if db.values.Files.Size(n) > 0 {
			continue
		}
		if !it.SeekGE(keys.Value(n, 0, 0)) {
			return missing, nil
		}
		n = binary.BigEndian.Uint64(it.Key()[1:])
		if db.values.Files.Size(n) == 0 {
			missing = append(missing, n)
		}
	}
}

func (db *DB) missingValueFileError(n uint64) error {
	if n == vlog.LostFile {
		return errBatchesLost
	}
	return fmt.Errorf("%w: %s is missing or empty", storetype.ErrCorrupt, db.values.Path(n))
}
