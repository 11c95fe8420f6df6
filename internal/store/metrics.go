package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/purge"
)

type counters struct {
	appendedBatches  atomic.Int64
	appendedRecords  atomic.Int64
	appendedBytes    atomic.Int64
	tailHits         atomic.Int64
	tailMisses       atomic.Int64
	scrubbedBytes    atomic.Int64
	rowKeysScanned   atomic.Uint64
	partitionsOpened atomic.Int64
	commits          base.Histogram
	logSyncs         base.Meter

	// Tests check that these do not grow with the stored size.
	valueFilesExamined, valueLookups, indexEntriesRead, censusKeys atomic.Int64
}

// CommitLatencyUnit is the upper bound of the first bucket of Metrics.CommitLatency.
const CommitLatencyUnit = 10 * time.Microsecond

// Metrics is a snapshot of the store's counters since Open and of its current size.
type Metrics struct {
	AppendedBatches int64
	AppendedRecords int64
	AppendedBytes   int64
	// PartitionsOpened counts the partitions that Store.Partition has loaded.
	PartitionsOpened int64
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
	// TailBytes is the size of the tail cache. TailHits and TailMisses count the reads that it did
	// and did not serve.
	TailBytes  int64
	TailHits   int64
	TailMisses int64
	// GarbageBytes is the size of removed data that awaits Reclaim or Sweep.
	GarbageBytes int64
	// ScrubbedBytes were read by Scrub. Damages is the number of corruptions found by any means.
	ScrubbedBytes int64
	Damages       int
	// RowKeysScanned counts the Pebble keys that scans of rows have stepped over, live or not.
	RowKeysScanned uint64
}

// Metrics returns a snapshot. It also updates the results of Full and VolumeBytes.
func (s *Store) Metrics() Metrics {
	m := Metrics{
		AppendedBatches: s.counters.appendedBatches.Load(),
		AppendedRecords: s.counters.appendedRecords.Load(),
		AppendedBytes:   s.counters.appendedBytes.Load(),
	}
	m.CommitLatency, m.CommitLatencySum = s.counters.commits.Read()
	m.TailBytes = s.tail.bytes.Load()
	m.TailHits = s.counters.tailHits.Load()
	m.TailMisses = s.counters.tailMisses.Load()
	m.BlobReferences = s.blobs.References()
	m.GarbageBytes = s.GarbageBytes()
	m.ScrubbedBytes = s.counters.scrubbedBytes.Load()
	m.PartitionsOpened = s.counters.partitionsOpened.Load()
	m.RowKeysScanned = s.counters.rowKeysScanned.Load()
	s.damages.mu.Lock()
	m.Damages = len(s.damages.known)
	s.damages.mu.Unlock()
	if s.beginRead() != nil {
		return m
	}
	defer s.endRead()
	pm := s.promptDBMetrics()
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
	m.FlushedBytes += s.values.WrittenBytes()
	m.DiskBytes = s.wal.DatabaseBytes(pm) + uint64(s.values.Files.Total())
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
// must have called beginRead.
func (s *Store) promptDBMetrics() *pebble.Metrics {
	d := &s.dbMetrics
	d.mu.Lock()
	if d.done == nil {
		d.done, d.began = make(chan struct{}), time.Now()
		s.inside.Go(func() {
			s.DiskFull() // repeats a stale measurement
			m := s.db.Metrics()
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
