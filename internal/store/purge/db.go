package purge

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base/progress"
)

// patience is how long a step may make no progress. It exceeds the lifetime of a table's snapshot.
const patience = 10 * time.Minute

// DB is a database during one purge, or one call of ReclaimBlobs. Two of those must not overlap. All fields are required.
type DB struct {
	Pebble *pebble.DB
	FS     vfs.FS
	Dir    string
	Report progress.Reporter
	// Apply writes a batch that changes no key.
	Apply func(build func(*pebble.Batch) error) error
	// Compact compacts the keys from one key to another, inclusive.
	Compact func(ctx context.Context, from, to []byte) error
	// Merge is Compact, but also copies the values to new blob files.
	Merge func(ctx context.Context, from, to []byte) error
	// Cut makes flushes and compactions end their sstables before each of the sorted keys, until the next call.
	Cut func(keys [][]byte)
	// SmallFileBytes is the size below which values are copied rather than left in an sstable of their own.
	SmallFileBytes int64
	// SpareBytes returns the disk space that internal writes may use.
	SpareBytes func() int64
	// Tidy is called before each check of a wait. It releases what has expired, and its error ends the purge.
	Tidy func() error
}

func (d *DB) await(ctx context.Context, name string, left func() ([]string, error)) error {
	return d.Report.Await(ctx, name, patience, func() ([]string, error) {
		if err := d.Tidy(); err != nil {
			return nil, err
		}
		return left()
	})
}

// AwaitSnapshots waits until every Pebble snapshot sees all flushed writes, and returns the sequence number of the last.
func (d *DB) AwaitSnapshots(ctx context.Context) (last pebble.SeqNum, err error) {
	tables, err := d.tables()
	if err != nil {
		return 0, err
	}
	for _, t := range tables {
		last = max(last, t.LargestSeqNum)
	}
	return last, d.await(ctx, "waiting for readers", func() ([]string, error) {
		if s := d.Pebble.Metrics().Snapshots; s.Count > 0 && s.EarliestSeqNum <= last {
			return []string{"a scan, a transaction, a backup or the transfer of a replica reads snapshot " + s.EarliestSeqNum.String()}, nil
		}
		return nil, nil
	})
}
