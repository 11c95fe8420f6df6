package store

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// database is a pebble.DB without the methods that change keys, because a write that the Tap misses silently
// corrupts backups. A write uses Store.applyCaptured, or names its bypass: Store.bypassTap or applyUncaptured.
//
// With a pointer as its only field, a database converts to an interface without an allocation.
type database struct{ uncaptured *pebble.DB }

var _ pebble.Reader = database{}

// applyUncaptured applies b without waiting for its fsync. The caller either passes b to the Tap, or knows that
// no backup needs it. With sync, the caller must call b.SyncWait.
func (d database) applyUncaptured(b *pebble.Batch, sync bool) error {
	if sync {
		return d.uncaptured.ApplyNoSyncWait(b, pebble.Sync)
	}
	return d.uncaptured.Apply(b, pebble.NoSync)
}

// The remaining methods are Pebble's, and change no key.

func (d database) Get(key []byte) ([]byte, io.Closer, error) { return d.uncaptured.Get(key) }

func (d database) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	return d.uncaptured.NewIter(o)
}

func (d database) NewIterWithContext(ctx context.Context, o *pebble.IterOptions) (*pebble.Iterator, error) {
	return d.uncaptured.NewIterWithContext(ctx, o)
}

func (d database) NewSnapshot() *pebble.Snapshot { return d.uncaptured.NewSnapshot() }

func (d database) NewBatch(o ...pebble.BatchOption) *pebble.Batch { return d.uncaptured.NewBatch(o...) }

func (d database) NewIndexedBatch() *pebble.Batch { return d.uncaptured.NewIndexedBatch() }

func (d database) Metrics() *pebble.Metrics { return d.uncaptured.Metrics() }

func (d database) SSTables(o ...pebble.SSTablesOption) ([][]pebble.SSTableInfo, error) {
	return d.uncaptured.SSTables(o...)
}

func (d database) EstimateDiskUsage(from, to []byte) (uint64, error) {
	return d.uncaptured.EstimateDiskUsage(from, to)
}

func (d database) TableFormat() sstable.TableFormat { return d.uncaptured.TableFormat() }

func (d database) Flush() error { return d.uncaptured.Flush() }

func (d database) AsyncFlush() (<-chan struct{}, error) { return d.uncaptured.AsyncFlush() }

func (d database) Compact(ctx context.Context, from, to []byte, parallel bool) error {
	return d.uncaptured.Compact(ctx, from, to, parallel)
}

func (d database) Checkpoint(dir string) error { return d.uncaptured.Checkpoint(dir) }

func (d database) Close() error { return d.uncaptured.Close() }
