package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/volume"
)

const (
	// stagedTableBytes is the size at which a staged sstable is finished.
	stagedTableBytes = 64 << 20
	// stagedLevel is the LSM level whose options staged sstables use: the bottom level.
	stagedLevel = 6
)

// tableSequence writes sorted keys of one kind to sstables that Pebble can ingest. Values are
// stored inline.
type tableSequence struct {
	s      *Store
	dir    string
	kind   byte
	tables int // sstables started so far

	w     *sstable.Writer // nil between sstables
	bytes int             // written to w
}

func tableName(kind byte, n int) string { return fmt.Sprintf("%02x-%06d.sst", kind, n) }

// set adds a key, which must be greater than the previous key.
func (t *tableSequence) set(key, value []byte) error {
	if t.w == nil {
		if err := t.begin(); err != nil {
			return err
		}
	}
	if err := t.w.Set(key, value); err != nil {
		return err
	}
	if t.bytes += len(key) + len(value); int64(t.bytes) < t.s.opts.Shrink.TableSize(stagedTableBytes) {
		return nil
	}
	return t.finish()
}

func (t *tableSequence) begin() error {
	f, err := t.s.fs.Create(t.s.fs.PathJoin(t.dir, tableName(t.kind, t.tables)), volume.StageCategory)
	if err != nil {
		return err
	}
	f = &diskfs.TableBuffer{File: &diskfs.BulkFile{File: f}}
	o := t.s.pebbleOptions()
	t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), o.MakeWriterOptions(stagedLevel, t.s.db.TableFormat()))
	t.tables++
	t.bytes = 0
	return nil
}

// finish closes and syncs the open sstable, if any.
func (t *tableSequence) finish() error {
	if t.w == nil {
		return nil
	}
	w := t.w
	t.w = nil
	return w.Close()
}

// abort closes the open sstable, which must not be used afterwards.
func (t *tableSequence) abort() {
	if t.w != nil {
		_ = t.finish()
	}
}

// checkTable reads what Pebble reads of an sstable to ingest it: the metadata, and the first and last
// key. It closes f.
func (s *Store) checkTable(f vfs.File) (err error) {
	defer s.recoverPanic("reading a staged sstable", &err)
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), readable, s.pebbleOptions().MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if _, err := r.ReadPropertiesBlock(context.Background(), nil); err != nil {
		return err
	}
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	if it.First() != nil {
		it.Last()
	}
	return it.Close()
}
