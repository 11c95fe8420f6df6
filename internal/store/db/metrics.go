package db

import (
	"slices"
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
	// UncompressedBytes is DiskBytes with the blob files at their size before compression. Compare the sizes of batches
	// with this figure.
	UncompressedBytes uint64
	// BlobReferences is the number of references from sstables to blob files.
	BlobReferences int64
	// MemTableBytes and CacheBytes are the memory used by memtables and the block cache.
	MemTableBytes uint64
	CacheBytes    int64
	// CacheHits and CacheMisses count block cache lookups.
	CacheHits   int64
	CacheMisses int64
	// GarbageBytes estimates the disk space of removed data that awaits Reclaim or Sweep.
	GarbageBytes int64
	// Damages is the number of corruptions found by any means.
	Damages int
}

// Metrics returns a snapshot. It also updates the results of Full and VolumeBytes.
func (db *DB) Metrics() (m Metrics) {
	m.CommitLatency, m.CommitLatencySum = db.commits.Read()
	m.BlobReferences = db.blobs.References()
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
	m.UncompressedBytes = m.DiskBytes + max(pm.BlobFiles.ValueSize, pm.BlobFiles.LiveSize) - pm.BlobFiles.LiveSize
	m.GarbageBytes = db.garbageOnDisk(pm)
	m.MemTableBytes = pm.MemTable.Size
	m.CacheBytes = pm.BlockCache.Size
	m.CacheHits = pm.BlockCache.Hits
	m.CacheMisses = pm.BlockCache.Misses
	return m
}

// garbageOnDisk converts the garbage, which is counted before compression, to disk space. It assumes that the removed
// batches in Pebble compress like all blob files.
func (db *DB) garbageOnDisk(pm *pebble.Metrics) int64 {
	inValueLog := db.valueGarbageBytes()
	// The three measures overlap. A batch stays counted as removed after Pebble has compacted its key away.
	inPebble := max(db.garbage.total()-inValueLog, db.census.batchBytes.Load(), purge.UnusedBlobBytes(pm))
	inPebble = afterCompression(inPebble, int64(pm.BlobFiles.ValueSize), int64(pm.BlobFiles.LiveSize))
	inPebble += db.census.otherDiskBytes.Load()
	pebbleBytes := pm.Total().TablesSize + int64(pm.BlobFiles.LiveSize+pm.WAL.Size)
	return inValueLog + min(inPebble, pebbleBytes)
}

// SSTableCompression returns how many bytes of keys and values the sstables of a key kind hold in one byte, and at least 1.
// The kind must have no blob files. The caller must have called BeginRead.
func (db *DB) SSTableCompression(kind byte) (float64, error) {
	levels, err := db.kv.SSTables(pebble.WithKeyRangeFilter([]byte{kind}, []byte{kind + 1}))
	var before, after uint64
	for _, t := range slices.Concat(levels...) {
		if t.TableStats.NumEntries > 0 { // Pebble has loaded its statistics
			before += t.TableStats.RawKeySize + t.TableStats.RawValueSize
			after += t.Size
		}
	}
	return max(1, float64(before)/float64(max(1, after))), db.ReadError("the list of sstables", err)
}

// afterCompression returns the disk space of some bytes of data that takes after bytes instead of before.
func afterCompression(bytes, before, after int64) int64 {
	if after >= before {
		return bytes
	}
	return int64(float64(bytes) * float64(after) / float64(before))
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
