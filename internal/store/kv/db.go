package kv

import (
	"context"
	"io"
	"unsafe"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// Reader is a DB, a Snapshot or an indexed Batch.
type Reader interface {
	Get(key []byte) ([]byte, io.Closer, error)
	NewIter(o *pebble.IterOptions) (*Iterator, error)
}

// DB is a pebble.DB without the methods that change keys, because a write that the backup's tap misses silently
// corrupts the backup.
type DB struct{ _ byte }

// DBOf returns the handle of a database, and PebbleDB reverses that.
func DBOf(d *pebble.DB) *DB     { return (*DB)(unsafe.Pointer(d)) }
func PebbleDB(d *DB) *pebble.DB { return (*pebble.DB)(unsafe.Pointer(d)) }

func (d *DB) Get(key []byte) ([]byte, io.Closer, error) { return PebbleDB(d).Get(key) }
func (d *DB) NewIter(o *pebble.IterOptions) (*Iterator, error) {
	return iterator(PebbleDB(d).NewIter(o))
}
func (d *DB) NewSnapshot() *Snapshot                  { return (*Snapshot)(unsafe.Pointer(PebbleDB(d).NewSnapshot())) }
func (d *DB) NewBatch(o ...pebble.BatchOption) *Batch { return batchOf(PebbleDB(d).NewBatch(o...)) }
func (d *DB) NewIndexedBatch() *Batch                 { return batchOf(PebbleDB(d).NewIndexedBatch()) }
func (d *DB) Metrics() *pebble.Metrics                { return PebbleDB(d).Metrics() }
func (d *DB) EstimateDiskUsage(from, to []byte) (uint64, error) {
	return PebbleDB(d).EstimateDiskUsage(from, to)
}
func (d *DB) TableFormat() sstable.TableFormat     { return PebbleDB(d).TableFormat() }
func (d *DB) Flush() error                         { return PebbleDB(d).Flush() }
func (d *DB) AsyncFlush() (<-chan struct{}, error) { return PebbleDB(d).AsyncFlush() }
func (d *DB) Checkpoint(dir string) error          { return PebbleDB(d).Checkpoint(dir) }
func (d *DB) Close() error                         { return PebbleDB(d).Close() }

func (d *DB) NewIterWithContext(ctx context.Context, o *pebble.IterOptions) (*Iterator, error) {
	return iterator(PebbleDB(d).NewIterWithContext(ctx, o))
}

func (d *DB) SSTables(o ...pebble.SSTablesOption) ([][]pebble.SSTableInfo, error) {
	return PebbleDB(d).SSTables(o...)
}

func (d *DB) Compact(ctx context.Context, from, to []byte, parallel bool) error {
	return PebbleDB(d).Compact(ctx, from, to, parallel)
}

// ApplyUncaptured applies b without waiting for its fsync. The caller either passes b to the tap, or knows that
// no backup needs it. With sync, the caller must call b.SyncWait.
func (d *DB) ApplyUncaptured(b *Batch, sync bool) error {
	if sync {
		return PebbleDB(d).ApplyNoSyncWait(PebbleBatch(b), pebble.Sync)
	}
	return PebbleDB(d).Apply(PebbleBatch(b), pebble.NoSync)
}

// Snapshot is a pebble.Snapshot.
type Snapshot struct{ _ byte }

func snapshot(s *Snapshot) *pebble.Snapshot { return (*pebble.Snapshot)(unsafe.Pointer(s)) }

func (s *Snapshot) Get(key []byte) ([]byte, io.Closer, error) { return snapshot(s).Get(key) }
func (s *Snapshot) NewIter(o *pebble.IterOptions) (*Iterator, error) {
	return iterator(snapshot(s).NewIter(o))
}
func (s *Snapshot) Close() error { return snapshot(s).Close() }

// Options is a pebble.Options.
type Options struct{ _ byte }

// OptionsOf returns the handle of options, and PebbleOptions reverses that.
func OptionsOf(o *pebble.Options) *Options     { return (*Options)(unsafe.Pointer(o)) }
func PebbleOptions(o *Options) *pebble.Options { return (*pebble.Options)(unsafe.Pointer(o)) }

// Cache is a pebble.Cache.
type Cache struct{ _ byte }

// CacheOf returns the handle of a cache.
func CacheOf(c *pebble.Cache) *Cache { return (*Cache)(unsafe.Pointer(c)) }
func cache(c *Cache) *pebble.Cache   { return (*pebble.Cache)(unsafe.Pointer(c)) }

func (c *Cache) Metrics() pebble.CacheMetrics   { return cache(c).Metrics() }
func (c *Cache) MaxSize() int64                 { return cache(c).MaxSize() }
func (c *Cache) Reserve(n int) (release func()) { return cache(c).Reserve(n) }
