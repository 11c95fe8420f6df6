package db

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/purge"
)

// CommitLatencyUnit is the upper bound of the first bucket of Metrics.CommitLatency.
const CommitLatencyUnit = 10 * time.Microsecond

// Metrics is a snapshot of the database's counters since Open and of its current size.
type Metrics struct {
	// CommitLatency is a histogram, in nanoseconds, of the time from submitting a commit to the
	// write-ahead log until it is durable and readable. It includes Raft log writes, measured until
	// they are durable.
	CommitLatency    [base.HistogramBuckets]int64
	CommitLatencySum int64 // ns
	// WALBytes were written to the write-ahead log. FlushedBytes were written from memtables to
	// sstables and blob files, or to the value log. CompactedBytes were rewritten by Pebble
	// compactions.
	WALBytes       uint64
	FlushedBytes   uint64
	CompactedBytes uint64
	// DiskBytes is the size of the directory's files.
	DiskBytes uint64
	// BlobReferences is the number of references from sstables to blob files.
	BlobReferences int64
	// MemTableBytes and CacheBytes are the memory used by memtables and the block cache.
	MemTableBytes uint64
	CacheBytes    int64
	// CacheHits and CacheMisses count block cache lookups.
	CacheHits   int64
	CacheMisses int64
	// GarbageBytes is the size of removed data that awaits Reclaim or Sweep.
	GarbageBytes int64
	// Damages is the number of corruptions found by any means.
	Damages int
}

// Metrics returns a snapshot. It also updates the results of Full and VolumeBytes.
func (db *DB) Metrics() (m Metrics) {
	m.CommitLatency, m.CommitLatencySum = db.commits.Read()
	m.BlobReferences = db.blobs.References()
	m.GarbageBytes = db.GarbageBytes()
	db.damages.mu.Lock()
	m.Damages = len(db.damages.known)
	db.damages.mu.Unlock()
	if db.BeginRead() != nil {
		return m
	}
	defer db.EndRead()
	pm := db.promptDBMetrics()
	m.WALBytes = pm.WAL.BytesWritten
	var blobsFlushed uint64
	for i := range pm.Levels {
		l := &pm.Levels[i]
		m.FlushedBytes += l.TableBytesFlushed + l.BlobBytesFlushed
		m.CompactedBytes += l.TableBytesCompacted + l.BlobBytesCompacted
		blobsFlushed += l.BlobBytesFlushed
	}
	// Pebble also counts the blob files of a flush as compacted bytes.
	m.CompactedBytes -= min(blobsFlushed, m.CompactedBytes)
	m.FlushedBytes += db.values.WrittenBytes()
	m.DiskBytes = db.wal.DatabaseBytes(pm) + uint64(db.values.Files.Total())
	m.GarbageBytes += purge.UnusedBlobBytes(pm)
	m.MemTableBytes = pm.MemTable.Size
	m.CacheBytes = pm.BlockCache.Size
	m.CacheHits = pm.BlockCache.Hits
	m.CacheMisses = pm.BlockCache.Misses
	return m
}

// dbMetrics shares the calls of Pebble's Metrics, which waits while the manifest is being written.
type dbMetrics struct {
	mu    sync.Mutex
	last  *pebble.Metrics // never modified; set by Open
	done  chan struct{}   // closed when the call in progress ends; nil without one
	began time.Time
}

// promptDBMetrics returns Pebble's metrics, or its previous ones if the disk delays them by hungAfter. The caller
// must have called BeginRead.
func (db *DB) promptDBMetrics() *pebble.Metrics {
	d := &db.dbMetrics
	d.mu.Lock()
	if d.done == nil {
		d.done, d.began = make(chan struct{}), time.Now()
		db.inside.Go(func() {
			db.DiskFull() // repeats a stale measurement
			m := db.kv.Metrics()
			d.mu.Lock()
			defer d.mu.Unlock()
			close(d.done)
			d.last, d.done = m, nil
		})
	}
	done, left := d.done, hungAfter-time.Since(d.began)
	d.mu.Unlock()
	select {
	case <-done:
	case <-time.After(left):
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last
}
