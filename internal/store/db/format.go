package db

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/kv"
)

// The versions of the on-disk format. A directory uses the lowest version that covers its features,
// so that older releases can read it: FormatRaft for Raft logs and replicated partitions,
// FormatValues for the value log, FormatTransactions for transactions or rows, FormatShares for share
// groups, FormatLastRecords for a partition that tracks its last record, FormatCommits for one-phase commits,
// FormatRemote for batches in remote storage.
const (
	FormatVersion      = 1
	FormatRaft         = 2
	FormatValues       = 3
	FormatTransactions = 4
	FormatShares       = 5
	FormatLastRecords  = 6
	FormatCommits      = 7
	FormatRemote       = 8

	FormatNewest = FormatRemote
)

const FormatKey = "format"

// formatMark caches a lower bound of the stored format version.
type formatMark struct {
	version atomic.Int32
	raising sync.Mutex // held to raise version
	created bool       // Open wrote the format record
}

// Created reports whether the directory was empty before Open.
func (db *DB) Created() bool { return db.format.created }

// checkFormat rejects a directory written by a newer version, and writes the format record in a new
// directory.
func (db *DB) checkFormat() error {
	v, ok, err := db.Get(FormatKey)
	if err != nil {
		return err
	}
	if !ok {
		if empty, err := db.isEmpty(); err != nil {
			return err
		} else if !empty {
			return fmt.Errorf("%w: database has no format record; it is corrupt or belongs to another program", storetype.ErrCorrupt)
		}
		db.format.created = true
		return db.WriteDirectly(true, func(b *kv.Batch) error { return SetSetting(b, FormatKey, []byte{FormatVersion}) })
	}
	if err := readableFormat(v); err != nil {
		return err
	}
	db.format.version.Store(int32(v[0]))
	return nil
}

// readableFormat returns an error unless v is a format record that this version can read.
func readableFormat(v []byte) error {
	if len(v) != 1 {
		return fmt.Errorf("%w: the format record has %d bytes", storetype.ErrCorrupt, len(v))
	}
	if v[0] > FormatNewest {
		return fmt.Errorf("%w: directory has format %d, this version reads up to %d", storetype.ErrNewerFormat, v[0], FormatNewest)
	}
	return nil
}

// isEmpty reports whether the database has no keys.
func (db *DB) isEmpty() (empty bool, err error) {
	defer db.RecoverPanic("reading", &err)
	it, err := db.kv.NewIter(nil)
	if err != nil {
		return false, err
	}
	empty = !it.First()
	return empty, db.ReadError("the first key", it.Close())
}

// RaiseFormat durably raises the directory's format version. Call it before writing the first key
// that older versions would not understand.
func (db *DB) RaiseFormat(to byte) error {
	if db.format.version.Load() >= int32(to) {
		return nil
	}
	db.format.raising.Lock()
	defer db.format.raising.Unlock()
	if db.format.version.Load() >= int32(to) {
		return nil
	}
	if err := db.WriteDirectly(true, func(b *kv.Batch) error { return SetSetting(b, FormatKey, []byte{to}) }); err != nil {
		return err
	}
	db.format.version.Store(int32(to))
	return nil
}

// Format returns a lower bound of the stored format version.
func (db *DB) Format() byte { return byte(db.format.version.Load()) }

// FormatStored tells that the caller has durably stored a version in the setting FormatKey, along with other changes.
func (db *DB) FormatStored(version byte) { db.format.version.Store(int32(version)) }
