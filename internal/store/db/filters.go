package db

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
)

// TableFiles returns the numbers of the files that hold sstables, in ascending order.
func (db *DB) TableFiles() (numbers []uint64, err error) {
	if err := db.BeginRead(); err != nil {
		return nil, err
	}
	defer db.EndRead()
	levels, err := db.kv.SSTables()
	for _, t := range slices.Concat(levels...) {
		numbers = append(numbers, uint64(t.BackingSSTNum))
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), err // virtual sstables share a file
}

// VerifyFilter reads the filter block of one of TableFiles, if it has one, and reports corruption as any read does.
// Only the lookup of a key uses that block, so no iteration finds its damage. VerifyFilter returns the bytes read.
func (db *DB) VerifyFilter(number uint64) (read int64, err error) {
	if err := db.BeginRead(); err != nil {
		return 0, err
	}
	defer db.EndRead()
	defer db.RecoverPanic("reading a filter block", &err)
	path := db.plainFS.PathJoin(db.opts.Dir, fmt.Sprintf("%06d.sst", number))
	read, err = db.readFilter(path)
	if err == nil {
		return read, nil
	}
	live, unknown := db.TableFiles()
	if unknown == nil && !slices.Contains(live, number) {
		return read, nil // a compaction has replaced the file meanwhile
	}
	if integrity.IsCorruption(err) {
		err = &integrity.FileError{Path: path, Err: err}
		db.blame(err)
	}
	return read, errors.Join(err, unknown)
}

func (db *DB) readFilter(path string) (read int64, err error) {
	f, err := db.plainFS.Open(path)
	if err != nil {
		return 0, err
	}
	r, err := diskfs.NewTableReader(f, PebbleOptions(db).MakeReaderOptions())
	if err != nil {
		return 0, err
	}
	defer r.Close() // only read
	layout, err := r.Layout()
	if err != nil {
		return 0, err
	}
	for _, index := range layout.Index { // Layout has read them
		read += int64(index.Length)
	}
	noMetadata := func(*block.Metadata, []byte) error { return nil }
	for _, filter := range layout.Filter {
		b, err := r.BlockReader().Read(context.Background(), block.NoReadEnv, nil, filter.Handle, blockkind.Filter, noMetadata)
		if err != nil {
			return read, err
		}
		b.Release()
		read += int64(filter.Length)
	}
	return read, nil
}
