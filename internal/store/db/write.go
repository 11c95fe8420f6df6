package db

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/kv"
)

// BatchPool reuses Pebble batches and their memory.
type BatchPool struct {
	db       *kv.DB
	spareMax int
	bytesMax int // memory that a pooled batch may retain

	mu    sync.Mutex
	spare []*kv.Batch
}

// NewBatchPool returns a pool of up to spare batches, each of which retains up to bytes. Call it before Start.
func (db *DB) NewBatchPool(spare, bytes int) *BatchPool {
	p := &BatchPool{db: db.kv, spareMax: spare, bytesMax: bytes}
	db.pools = append(db.pools, p)
	return p
}

// DirectBatches returns the pool of WriteDirectly, for callers of ApplyBatch.
func (db *DB) DirectBatches() *BatchPool { return db.direct }

func (db *DB) emptyPools() (err error) {
	for _, p := range db.pools {
		err = errors.Join(err, p.close())
	}
	return err
}

// Get returns an empty batch.
func (p *BatchPool) Get() *kv.Batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.spare); n > 0 {
		b := p.spare[n-1]
		p.spare = p.spare[:n-1]
		return b
	}
	return p.db.NewBatch(pebble.WithMaxRetainedSizeBytes(p.bytesMax))
}

// Put returns a batch to the pool. A batch whose write failed must be left to the garbage collector
// instead, because Pebble may still reference it.
func (p *BatchPool) Put(b *kv.Batch) {
	b.Reset()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.spare) < p.spareMax {
		p.spare = append(p.spare, b)
	} else {
		_ = b.Close() // Pebble has a pool too. Only a batch that is already closed gives an error
	}
}

// close releases the pooled batches. The pool remains usable. Call it before closing the database.
func (p *BatchPool) close() (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.spare {
		err = errors.Join(err, b.Close())
	}
	p.spare = nil
	return err
}

// Limits of the batch pool for direct writes: the number of batches, and the memory retained by
// each.
const (
	maxSpareDirect      = 8
	maxSpareDirectBytes = 4 << 20
)

// WriteDirectly builds and writes a Pebble batch, bypassing the committer of standalone partitions;
// Pebble groups concurrent fsyncs itself. If build fails, nothing is written and its error is
// returned unchanged.
func (db *DB) WriteDirectly(sync bool, build func(b *kv.Batch) error) (err error) {
	if err := db.Failure(); err != nil {
		return err
	}
	defer db.FailOnPanic("writing to the database", &err)
	b := db.direct.Get()
	began := time.Now() // real time, not the store's clock: this measures the disk
	if err := build(b); err != nil || b.Empty() {
		db.direct.Put(b)
		return err
	}
	if err := db.ApplyBatch(b, sync); err != nil {
		return err
	}
	db.direct.Put(b)
	if sync {
		db.ObserveCommit(began)
	}
	return nil
}

// ApplyBatch writes a batch, and with sync waits for its fsync. An error fails the DB.
func (db *DB) ApplyBatch(b *kv.Batch, sync bool) error {
	if sync {
		meter := db.WriteMeter(false)
		defer meter.End(meter.Begin())
	}
	return db.writing("writing to the database", func() error {
		if err := db.applyRemoving(b, func() error { return db.applyCaptured(b, sync) }); err != nil || !sync {
			return err
		}
		return b.SyncWait()
	})
}

// BeginCommit writes a batch and requests its fsync, for which the caller must wait with b.SyncWait. An error fails the DB.
func (db *DB) BeginCommit(b *kv.Batch) error {
	return db.writing("writing to the database", func() error {
		return db.applyRemoving(b, func() error { return db.applyCaptured(b, true) })
	})
}

// ObserveCommit adds a commit that has just become durable to Metrics.CommitLatency.
func (db *DB) ObserveCommit(began time.Time) {
	db.commits.Observe(int64(time.Since(began)), int64(CommitLatencyUnit))
}

// WriteMeter returns the meter of durable writes; see WritesStalled. Commits that pass others have their own, so that they
// do not hide a hung one.
func (db *DB) WriteMeter(passing bool) *base.Meter {
	if passing {
		return &db.writes[1]
	}
	return &db.writes[0]
}

// Ingest atomically and durably moves sstables into the database.
func (db *DB) Ingest(paths []string) error {
	return db.writing("ingesting sstables", func() error {
		return bypassTap(db, func(p *pebble.DB) error { return p.Ingest(context.Background(), paths) })
	})
}

// rangeDeletionsMax bounds the range deletions in a memtable. After each new one, the next read sorts
// all of them again, so deleting many topics or trimming many partitions would take quadratic time.
const rangeDeletionsMax = 256

// limitRangeDeletions prepares for a write with n range deletions. It starts a new memtable if the
// current one has too many.
func (db *DB) limitRangeDeletions(n int64) (err error) {
	if n == 0 {
		return nil
	}
	if db.rangeDeletions.Load() >= rangeDeletionsMax {
		_, err = db.kv.AsyncFlush()
	}
	db.rangeDeletions.Add(n)
	return err
}

// writing calls do, which modifies the database, and fails the store on an error or panic. Pebble
// panics on unrecoverable errors, with its locks held.
func (db *DB) writing(doing string, do func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			db.wedged.Store(true)
			err = db.Fail(fmt.Errorf("%s: %v", doing, r))
		}
	}()
	if err := do(); err != nil {
		return db.Fail(fmt.Errorf("%s: %w", doing, err))
	}
	// diskfs.FailStopFS hides fsync errors from Pebble, and Pebble reports some failures only
	// through its logger.
	return db.Failure()
}

// SyncApplied returns once all applied entries and all other earlier writes are durable.
func (db *DB) SyncApplied() error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	return db.WriteDirectly(true, func(b *kv.Batch) error { return b.LogData(nil) })
}
