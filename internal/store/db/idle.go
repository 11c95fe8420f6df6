package db

import "github.com/leatlog/leat/internal/store/kv"

// Background checks read a few blocks even in an idle store. Up to idleLookupsMax lookups therefore count as no use,
// and a block cache below idleCacheBytes is left alone.
const idleLookupsMax, idleCacheBytes = 100, 256 << 10

// evictionSteps is the inverse of the part of the block cache that is evicted at once.
const evictionSteps = 8

// A store that writes up to idleWriteBytes counts as idle, and less than idleMemTableBytes is not worth a flush.
const idleWriteBytes, idleMemTableBytes = 16 << 10, 1 << 20

// ReleaseBuffers frees the memory that writes reuse.
func (db *DB) ReleaseBuffers() {
	db.values.ReleaseBuffer()
	if err := db.emptyPools(); err != nil {
		db.opts.Logger.Warn("releasing idle memory failed", "dir", db.opts.Dir, "err", err)
	}
}

// ReserveCache takes memory from the block cache, until release is called.
func (db *DB) ReserveCache(bytes int) (release func()) { return db.blocks.Reserve(bytes) }

// idleWrites holds the size of the write-ahead log's writes at the last FlushIdle, and at the last that found the store idle.
type idleWrites struct{ last, checked int64 }

// FlushIdle frees the memtables of an idle store that wait for a flush, and returns their size. Memtables start small and
// double, and Pebble flushes only once they add up to half of the full size. Pebble keeps the newest two.
func (db *DB) FlushIdle() (bytes int64) {
	w, before := &db.idleWrites, db.idleWrites.last
	w.last = db.wal.Written()
	if w.last-before > idleWriteBytes || w.last-w.checked < idleMemTableBytes || db.volume.Full() {
		return 0
	}
	w.checked = w.last
	m := db.kv.Metrics().MemTable
	if m.Count < 2 {
		return 0
	}
	if err := db.flush(); err != nil {
		db.opts.Logger.Warn("releasing idle memory failed", "dir", db.opts.Dir, "err", err)
		return 0
	}
	return int64(m.Size)
}

// blockCache is Pebble's cache, which is valid while the database is open.
type blockCache struct {
	*kv.Cache
	lookups int64 // at the last ReleaseIdleBlocks
}

// ReleaseIdleBlocks empties the block cache if it has not been used since the last call, and returns its size. Like
// FlushIdle, it must be called after BeginRead, and not concurrently with itself.
func (db *DB) ReleaseIdleBlocks() (bytes int64) {
	c := &db.blocks
	m, before := c.Metrics(), c.lookups
	c.lookups = m.Hits + m.Misses
	if c.lookups-before > idleLookupsMax || m.Size < idleCacheBytes {
		return 0
	}
	// Pebble's eviction recurses for each block, so one reservation of a large cache could overflow the stack.
	for left := m.Size; left > 0; {
		left = max(left-max(left/evictionSteps, idleCacheBytes), 0)
		c.Reserve(int(c.MaxSize() - left))()
	}
	return m.Size
}
