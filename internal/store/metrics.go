package store

import (
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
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
	logSyncs         base.Meter
	indexEntriesRead atomic.Int64 // tests check that it does not grow with the stored size
}

// Metrics is a snapshot of the store's counters since Open and of its current size.
type Metrics struct {
	db.Metrics
	AppendedBatches int64
	AppendedRecords int64
	AppendedBytes   int64
	// PartitionsOpened counts the partitions that Store.Partition has loaded.
	PartitionsOpened int64
	// TailBytes is the size of the tail cache. TailHits and TailMisses count the reads that it did
	// and did not serve.
	TailBytes  int64
	TailHits   int64
	TailMisses int64
	// ScrubbedBytes were read by Scrub.
	ScrubbedBytes int64
	// RowKeysScanned counts the Pebble keys that scans of rows have stepped over, live or not.
	RowKeysScanned uint64
}

// Metrics returns a snapshot. It also updates the results of Full and VolumeBytes.
func (s *Store) Metrics() Metrics {
	c := &s.counters
	return Metrics{
		AppendedBatches:  c.appendedBatches.Load(),
		AppendedRecords:  c.appendedRecords.Load(),
		AppendedBytes:    c.appendedBytes.Load(),
		PartitionsOpened: c.partitionsOpened.Load(),
		TailBytes:        s.tail.bytes.Load(),
		TailHits:         c.tailHits.Load(),
		TailMisses:       c.tailMisses.Load(),
		ScrubbedBytes:    c.scrubbedBytes.Load(),
		RowKeysScanned:   c.rowKeysScanned.Load(),
		Metrics:          s.DB.Metrics(),
	}
}
