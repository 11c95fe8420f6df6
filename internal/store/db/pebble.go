package db

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/tuning"
)

// PebbleOptions returns Pebble's options.
func PebbleOptions(db *DB) *pebble.Options {
	o := &pebble.Options{
		FS:           diskfs.TableBufferFS{FS: &diskfs.TableReadsFS{FS: db.blobFS, Failed: db.tableReadFailed}},
		Logger:       pebbleLogger{db},
		MemTableSize: uint64(db.opts.MemTableBytes),
	}
	tuning.Configure(o, db.blobs)
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           256,
			MaxBlobReferenceDepth: db.blobs.ReferenceDepth(),
			TargetGarbageRatio:    1, // Pebble never rewrites a blob file: a failed read in that ends the process
		}
	}
	o.Experimental.SpanPolicyFunc = db.tableSpan
	o.DisableAutomaticCompactions = db.opts.ReadOnly || db.opts.salvaging
	o.DisableTableStats = db.opts.ReadOnly // they serve compactions, and a damaged file among them would stop the store
	o.EventListener = db.events()
	return o
}

// events returns the listener for Pebble's background events.
func (db *DB) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: db.backgroundError,
		DataCorruption:  db.dataCorruption, // the affected read also returns the error
		ManifestCreated: func(m pebble.ManifestCreateInfo) {
			if m.Err == nil {
				db.watcher.ManifestCreated()
			}
		},
		WALCreated: func(w pebble.WALCreateInfo) {
			if w.Err == nil {
				db.watcher.WALCreated(uint64(w.FileNum))
			}
			db.wal.Created(uint64(w.FileNum))
			db.rangeDeletions.Store(0)
		},
		FlushBegin: func(pebble.FlushInfo) {
			db.damages.rewriting.Add(1)
			db.wal.FlushBegan()
			db.group.stale.Store(true)
		},
		FlushEnd: func(f pebble.FlushInfo) {
			db.damages.rewriting.Add(-1)
			db.wal.FlushEnded()
			db.blobs.Flushed(f)
			db.compactions.FlushEnded()
			db.census.wrote(f.Output)
		},
		TableIngested: func(pebble.TableIngestInfo) { db.compactions.Flushed() },
		CompactionBegin: func(c pebble.CompactionInfo) {
			db.damages.rewriting.Add(1)
			db.blobs.CompactionBegan(c)
		},
		CompactionEnd: func(c pebble.CompactionInfo) {
			db.damages.rewriting.Add(-1)
			db.blobs.CompactionEnded(c)
			for _, level := range c.Input {
				db.census.wrote(level.Tables)
			}
		},
	}
}

// pebbleLogger forwards Pebble's messages to the store's logger. Fatalf fails the store instead of
// exiting the process.
type pebbleLogger struct{ db *DB }

var _ pebble.Logger = pebbleLogger{}

func (l pebbleLogger) Infof(format string, args ...any) {
	if l.db.opts.Logger.Enabled(context.Background(), slog.LevelDebug) {
		l.db.opts.Logger.Debug(fmt.Sprintf(format, args...))
	}
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.db.opts.Logger.Warn(fmt.Sprintf(format, args...))
}

func (l pebbleLogger) Fatalf(format string, args ...any) {
	_ = l.db.Fail(fmt.Errorf(format, args...))
}

// Settle waits until no flush or compaction is running or ready to start, and the statistics of all
// sstables are loaded. Measurements use it to model a disk that keeps up with the writes.
func (db *DB) Settle() error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	for ; db.Failure() == nil; time.Sleep(100 * time.Microsecond) {
		if db.compactions.Running() { // Metrics is expensive, and delays the compaction
			time.Sleep(time.Millisecond)
			continue
		}
		if m := db.kv.Metrics(); m.Flush.NumInProgress > 0 || m.Compact.NumInProgress > 0 || !m.Table.InitialStatsCollectionComplete {
			continue
		}
		if db.compactions.Idle() {
			break
		}
	}
	return db.Failure()
}

// measureBlobs counts the references to blob files after Open.
func (db *DB) measureBlobs() error {
	return db.ReadError("the list of sstables", db.blobs.Measure(db.kv))
}

// compactionsHeld reports that no compaction may start: with ReadOnly, and before the store is open. A failing
// pebble.Open does not wait for compactions that it started, and they crash the process. Compactions before
// groupTables would also mix partitions in one sstable.
func (db *DB) compactionsHeld() bool {
	if hold := db.opts.HoldCompactions; hold != nil && hold() {
		return true
	}
	return db.opts.ReadOnly || !db.compacting.Load()
}

const (
	// tableGroups is the approximate number of groups into which partitions are divided.
	tableGroups = 8
	// groupedBytes is the database size, with its batches uncompressed, up to which partitions are grouped. Each flush writes
	// separate files per group, which would be too many in a large database.
	groupedBytes = 1 << 30
)

// tableGroup holds the number of consecutive partition IDs that share sstables.
type tableGroup struct {
	size  atomic.Uint64 // 0 until a partition is in use
	large atomic.Bool   // the database exceeds groupedBytes, so all partitions share sstables
	stale atomic.Bool   // a flush has begun since large was set

	mu        sync.Mutex
	low, high base.PartitionID // the IDs in use are in [low, high]
}

// GroupPartition records that a partition is in use, which decides how many partitions share sstables.
func (db *DB) GroupPartition(id base.PartitionID) {
	g := &db.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.high == 0 {
		g.low = id
	}
	g.low, g.high = min(g.low, id), max(g.high, id)
	g.size.Store((uint64(g.high-g.low) + tableGroups) / tableGroups)
}

// groupTables sets how many partitions share sstables.
func (db *DB) groupTables() error {
	db.measureTables()
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindIndex}, UpperBound: []byte{keys.KindIndex + 1}})
	if err != nil {
		return err
	}
	for _, to := range []func() bool{it.First, it.Last} {
		if to() && len(it.Key()) >= keys.PartitionLen {
			db.GroupPartition(base.PartitionID(binary.BigEndian.Uint64(it.Key()[1:])))
		}
	}
	_ = it.Close() // corruption is reported when the data is read
	return nil
}

// measureTables records the size of the sstables, and whether the database is too large for groups.
func (db *DB) measureTables() {
	m, k := db.kv.Metrics(), db.opts.Shrink
	db.volume.SetTableBytes(m.Total().TablesSize)
	db.group.large.Store(m.Total().TablesSize+int64(m.BlobFiles.ValueSize) > k.StoreLimit(k.TableSize(groupedBytes)))
}

// tableSpan tells Pebble where an sstable must end. Each sstable holds one key kind and, in a small
// store, only a few partitions, usually one. A corrupt sstable therefore affects only some
// partitions and never topic metadata, and a salvage can derive its keys from those of another kind.
func (db *DB) tableSpan(from []byte) (policy pebble.SpanPolicy, to []byte, err error) {
	// Pebble holds no lock here, unlike in its events.
	if db.opened.Load() && db.group.stale.Swap(false) {
		db.measureTables()
	}
	// Rows and a queue's copies of records are deleted in no order, so freeing a blob file of theirs would need space for a
	// copy of all the others.
	if from[0] == keys.KindRows || from[0] == keys.KindShare {
		policy.ValueStoragePolicy = pebble.ValueStorageLowReadLatency
	}
	to = []byte{from[0] + 1}
	switch kind := from[0]; kind {
	case keys.KindPadding: // one sstable for each key
		if len(from) > 1 && from[1] < 0xff {
			to = []byte{kind, from[1] + 1}
		}
	case keys.KindState, keys.KindProducers, keys.KindData, keys.KindIndex, keys.KindAborted, keys.KindRows, keys.KindShare:
		if size := db.group.size.Load(); size > 0 && !db.group.large.Load() && len(from) >= keys.PartitionLen {
			group := binary.BigEndian.Uint64(from[1:]) / size
			to = keys.Partition(kind, base.PartitionID((group+1)*size))
		}
	}
	// The end overflows for the highest kind or partition id, and Pebble would then write empty spans forever.
	if bytes.Compare(to, from) <= 0 {
		return policy, nil, nil
	}
	return policy, db.blobs.SpanEnd(from, db.bulkShares.spanEnd(from, to)), nil
}
