package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// stagedTableBytes is where a table takes no more keys.
	stagedTableBytes = 64 << 20
	// stagedLevel is the level of the database that tables are made for: the lowest.
	stagedLevel = 6
	// stageCategory is what the file system counts tables under that are staged.
	stageCategory vfs.DiskWriteCategory = "raft-stage"
)

// tableSequence writes the keys of one kind, in their order, to tables that Pebble
// can ingest. Values stay in the tables.
type tableSequence struct {
	s      *Store
	dir    string
	kind   byte
	tables int // that were begun

	w     *sstable.Writer // nil between two tables
	bytes int             // in it
}

func tableName(kind byte, n int) string { return fmt.Sprintf("%02x-%06d.sst", kind, n) }

// set adds a key, which is above the last.
func (t *tableSequence) set(key, value []byte) error {
	if t.w == nil {
		if err := t.begin(); err != nil {
			return err
		}
	}
	if err := t.w.Set(key, value); err != nil {
		return err
	}
	if t.bytes += len(key) + len(value); t.bytes < stagedTableBytes {
		return nil
	}
	return t.finish()
}

func (t *tableSequence) begin() error {
	f, err := t.s.fs.Create(t.s.fs.PathJoin(t.dir, tableName(t.kind, t.tables)), stageCategory)
	if err != nil {
		return err
	}
	f = &tableBuffer{File: &bulkFile{File: f}}
	o := t.s.pebbleOptions()
	t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), o.MakeWriterOptions(stagedLevel, t.s.db.TableFormat()))
	t.tables++
	t.bytes = 0
	return nil
}

// finish makes the open table, if there is one, durable.
func (t *tableSequence) finish() error {
	if t.w == nil {
		return nil
	}
	w := t.w
	t.w = nil
	return w.Close()
}

// abort lets go of an open table, which is of no use then.
func (t *tableSequence) abort() {
	if t.w != nil {
		_ = t.finish()
	}
}
