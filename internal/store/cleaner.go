package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/ratelimit"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keymap"
	"github.com/leatlog/leat/internal/store/keys"
)

// Compaction rewrites the log in chunks. A chunk ends at any of these limits, so that appends and
// trims never wait long.
const (
	chunkReadBytes  = 8 << 20
	chunkWriteBytes = 1 << 20
	chunkEdits      = 2048
)

// cleaner is one run of Compact.
type cleaner struct {
	p      *Partition
	o      CompactOptions
	unpack *recordbatch.Decompressor
	pack   *recordbatch.Compressor
	pace   *ratelimit.Limiter // on real time rather than the store's clock, because it protects the disk
	stats  CompactStats

	keys      *keymap.Map
	limit     base.Offset // batches from this offset on are still in the Raft log and must not change
	imports   uint64      // shard.imports at the start of the run
	end       base.Offset // the current round covers offsets below end
	logEnd    base.Offset // the batch that ends here is the last and is kept
	stable    base.Offset // the batch that ends here is kept for read_committed readers
	snapshot  bool        // a producer snapshot covers every batch that this run removes
	txns      txnCleaner
	rows      rowCleaner
	bytesDone int64 // in the current chunk
}

// edit rewrites or deletes one batch.
type edit struct {
	at    base.Offset
	batch []byte // nil: delete the batch
	entry indexEntry

	removedBytes   int32
	removedRecords int32
}

// removesMarker reports whether the edit deletes a transaction marker.
func (e *edit) removesMarker() bool { return e.batch == nil && e.entry.txn.isMarker() }

func (c *cleaner) run(ctx context.Context) error {
	upTo, err := c.cleanableEnd()
	if err != nil {
		return err
	}
	c.logEnd = c.p.HighWatermark()
	if c.p.sh != nil {
		c.imports = c.p.sh.imports.Load()
	}
	if c.limit, err = c.p.unloggedEnd(); err != nil {
		return err
	}
	upTo = min(upTo, c.limit)
	for from := c.p.CompactedTo(); from < upTo || c.stats.Rounds == 0; from = c.p.CompactedTo() {
		if err := c.round(ctx, from, max(from, upTo)); err != nil {
			return err
		}
		c.stats.Rounds++
	}
	return nil
}

// cleanableEnd returns the first offset that is too recent to compact.
func (c *cleaner) cleanableEnd() (end base.Offset, err error) {
	err = c.p.scanTimes(func(t *timeScan) error {
		olderThan := func(lag time.Duration) (base.Offset, error) {
			if lag <= 0 {
				return t.hw, nil
			}
			return t.oldTo(max(t.start, c.p.CompactedTo()), c.o.Now-lag.Milliseconds()+1, c.o.ahead())
		}
		segment, err := olderThan(c.o.SegmentAge)
		if err == nil && segment < t.hw {
			segment = max(segment, t.newest(c.o.SegmentBytes))
		}
		if err == nil {
			end, err = olderThan(c.o.MinLag)
		}
		// The outcome of an open transaction is not known yet.
		c.stable = c.p.LastStable()
		end = min(end, segment, c.stable)
		return err
	})
	return end, err
}

// round maps each key in [from, upTo) to its last offset, as far as memory allows, and then removes
// superseded records from the whole log below that point.
func (c *cleaner) round(ctx context.Context, from, upTo base.Offset) error {
	if err := c.buildKeyMap(ctx, from, upTo); err != nil {
		return err
	}
	c.txns.begin()
	for at := c.p.LogStart(); at < c.end; {
		next, err := c.compactChunk(at)
		if err != nil {
			return err
		}
		at = next
		if err := c.pace.Spend(ctx, c.bytesDone); err != nil {
			return err
		}
	}
	return c.p.change(func(_ *pebble.Batch, st *partitionState) error {
		st.compactedTo = max(st.compactedTo, c.end)
		return c.replaced()
	}, nil)
}

// replaced returns an error if a Raft snapshot has replaced the partition since the run began,
// which invalidates the data read.
func (c *cleaner) replaced() error {
	if c.p.sh != nil && c.p.sh.imports.Load() != c.imports {
		return ErrShardImporting
	}
	return nil
}

// buildKeyMap fills c.keys and sets c.end.
func (c *cleaner) buildKeyMap(ctx context.Context, from, upTo base.Offset) error {
	c.keys = nil
	c.end = from
	var records uint64
	err := c.p.scanIndex(from, upTo, func(_ base.Offset, e *indexEntry) bool {
		records += uint64(e.records)
		return true
	})
	if err != nil {
		return err
	}
	c.keys = keymap.New(records, c.o.MemoryBytes)
	c.txns.begin()
	for c.end < upTo {
		c.bytesDone = 0
		full := false
		err := c.p.scanBatches(c.end, upTo, func(b storedBatch) (bool, error) {
			if !c.keys.HasCapacity(b.header.NumRecords) {
				if c.keys.Len() > 0 {
					full = true
					return false, nil
				}
				c.keys.Grow(b.header.NumRecords)
			}
			c.bytesDone += int64(len(b.bytes))
			if err := c.mapBatchKeys(&b); err != nil {
				return false, err
			}
			c.end = b.header.NextOffset()
			return c.bytesDone < chunkReadBytes, nil
		})
		if err != nil {
			return err
		}
		c.stats.BytesRead += c.bytesDone
		if full {
			return nil
		}
		if c.bytesDone == 0 {
			c.end = upTo // earlier compactions removed the rest
		}
		if err := c.pace.Spend(ctx, c.bytesDone); err != nil {
			return err
		}
	}
	return nil
}

func (c *cleaner) mapBatchKeys(b *storedBatch) error {
	if b.header.IsControl() {
		return nil
	}
	if aborted, err := c.txns.aborted(c.p, b); err != nil || aborted {
		return err
	}
	var it recordbatch.Iterator
	if err := it.Reset(b.bytes, c.unpack); err != nil {
		return c.p.readError(b.at, err)
	}
	for it.Next() {
		if r := it.Record(); r.Key != nil {
			c.keys.Put(keymap.HashKey(r.Key), r.Offset)
		}
	}
	if err := it.Err(); err != nil {
		return c.p.readError(b.at, err)
	}
	return nil
}

// compactChunk compacts one chunk starting at from and returns the start of the next. It blocks
// trims, so the batches that it edits still exist.
func (c *cleaner) compactChunk(from base.Offset) (next base.Offset, err error) {
	p := c.p
	p.maintenance.Lock()
	defer p.maintenance.Unlock()
	var edits []edit
	var removed int
	var written int64
	c.bytesDone = 0
	c.rows.begin(p)
	next = c.end
	err = p.scanBatches(max(from, p.LogStart()), min(c.end, c.limit), func(b storedBatch) (bool, error) {
		c.bytesDone += int64(len(b.bytes))
		out, err := c.filter(&b)
		if err != nil {
			return false, err
		}
		if out != nil && len(out) == len(b.bytes) && &out[0] == &b.bytes[0] {
			next = b.header.NextOffset()
			return c.bytesDone < chunkReadBytes, nil
		}
		e := edit{at: b.at, batch: out, entry: *b.entry}
		e.entry.size, e.entry.records = int32(len(out)), 0
		if out == nil {
			removed++
		} else {
			h, err := recordbatch.ParseHeader(out)
			if err != nil {
				return false, p.readError(b.at, err)
			}
			e.entry.records = h.NumRecords
		}
		e.removedBytes = b.entry.size - e.entry.size
		e.removedRecords = b.entry.records - e.entry.records
		edits = append(edits, e)
		written += int64(len(out))
		next = b.header.NextOffset()
		return c.bytesDone < chunkReadBytes && written < chunkWriteBytes && len(edits) < chunkEdits && c.rows.bytes < chunkReadBytes, nil
	})
	if err != nil {
		return 0, err
	}
	if c.bytesDone == 0 {
		next = c.end
	}
	c.stats.BytesRead += c.bytesDone
	if len(edits) == 0 {
		return next, nil
	}
	if err := c.rows.readExisting(); err != nil {
		return 0, err
	}
	if err := c.commit(edits, removed > 0); err != nil {
		return 0, err
	}
	c.bytesDone += written
	c.stats.BytesWritten += written
	c.stats.BatchesRemoved += int64(removed)
	c.stats.BatchesRewritten += int64(len(edits) - removed)
	for i := range edits {
		c.stats.BytesRemoved += int64(edits[i].removedBytes)
		c.stats.RecordsRemoved += int64(edits[i].removedRecords)
	}
	return next, nil
}

// mustKeep reports whether a batch must be kept even if empty, because no later batch would advance
// a reader's position.
func (c *cleaner) mustKeep(h *recordbatch.Header) bool {
	return h.NextOffset() == c.logEnd || h.NextOffset() == c.stable
}

// filter returns the batch without its removable records. It returns nil if no record remains, and
// the original batch if all do.
func (c *cleaner) filter(b *storedBatch) ([]byte, error) {
	h := &b.header
	if h.IsControl() {
		return c.filterMarker(b)
	}
	aborted, err := c.txns.aborted(c.p, b)
	if err != nil {
		return nil, err
	}
	tombstonesGo := h.HasDeleteHorizon() && h.BaseTimestamp <= c.o.Now
	out, _, err := recordbatch.Filter(b.bytes, c.unpack, func(r *recordbatch.Record) bool {
		switch {
		case aborted:
			return false
		case r.Key == nil:
			c.stats.WithoutKey++
			return false
		case c.keys.Get(keymap.HashKey(r.Key)) > r.Offset:
			return false
		case r.Value == nil && tombstonesGo:
			c.stats.Tombstones++
			c.rows.tombstone(r)
			return false
		}
		return true
	}, recordbatch.FilterOptions{
		Compressor:    c.pack,
		DeleteHorizon: max(1, c.o.Now+c.o.DeleteRetention.Milliseconds()),
		KeepEmpty:     c.mustKeep(h),
	})
	if err != nil {
		return nil, c.p.readError(b.at, err)
	}
	return out, nil
}

// commit atomically writes the edits of one chunk.
func (c *cleaner) commit(edits []edit, removes bool) error {
	p := c.p
	bytes := 0
	for i := range edits {
		bytes += len(edits[i].batch)
	}
	if err := p.store.AdmitInternal(bytes); err != nil {
		return err
	}
	markers := slices.ContainsFunc(edits, func(e edit) bool { return e.removesMarker() })
	return p.change(func(b *pebble.Batch, st *partitionState) error {
		if err := c.replaced(); err != nil {
			return err
		}
		if err := c.rows.remove(b); err != nil {
			return err
		}
		if markers {
			p.removing.Add(1)
		}
		for i := range edits {
			e := &edits[i]
			key, index := keys.Entry(keys.KindData, p.id, e.at), keys.Entry(keys.KindIndex, p.id, e.at)
			if p.sh != nil {
				if e.entry.lastOffset(e.at) < st.logStart {
					continue // trimmed by a Raft command since it was read
				}
				key = keys.Position(p.id, e.entry.position)
			}
			var err error
			if e.batch == nil {
				err = errors.Join(b.Delete(key, nil), b.Delete(index, nil))
				if e.entry.txn == txnAbort {
					err = errors.Join(err, b.Delete(keys.Entry(keys.KindAborted, p.id, e.at), nil))
				}
			} else {
				// The deletion lets applyRemoving count the old batch as garbage.
				err = errors.Join(b.Delete(key, nil), b.Set(key, e.batch, nil), p.setIndex(b, e.at, &e.entry))
			}
			if err != nil {
				return err
			}
			st.rewritten(int64(e.removedBytes), int64(e.removedRecords))
		}
		if removes && !c.snapshot {
			// Producer state is replayed from the index entries after the last snapshot, so the
			// snapshot must cover the entries being removed. One snapshot suffices, because this
			// run only removes batches appended before now.
			c.snapshot = true
			return p.snapshotProducers(b)
		}
		return nil
	}, func() {
		p.tail.rewrite(edits)
		if markers {
			p.removed++
		}
	})
}
