package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// A compaction changes the log in pieces. A piece ends when it has read or
// changed this much, so that neither an append nor a trim waits for long.
const (
	pieceReadBytes  = 8 << 20
	pieceWriteBytes = 1 << 20
	pieceEdits      = 2048
)

// cleaner is one run of Compact.
type cleaner struct {
	p      *Partition
	o      CompactOptions
	unpack *recordbatch.Decompressor
	pack   *recordbatch.Compressor
	pace   pacer
	stats  CompactStats

	keys      *keyMap
	limit     base.Offset // batches from here on are the Raft log's and stay as they are
	imports   uint64      // of the shard, when the run began
	end       base.Offset // this round sees the records below it
	logEnd    base.Offset // the batch that ends here is the last and stays
	stable    base.Offset // so does the one that ends here, for readers of committed records
	snapshot  bool        // the idempotence state is written down behind all that goes
	txns      txnCleaner
	rows      rowCleaner
	bytesDone int64 // of the present piece
}

// edit is the change of one batch.
type edit struct {
	at    base.Offset
	batch []byte // nil: the batch goes
	entry indexEntry

	removedBytes   int32
	removedRecords int32
}

// removesMarker tells whether the marker of a transaction goes.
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

// cleanableEnd returns the first offset that is too young.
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
		// Nobody knows yet which records of an open transaction count.
		c.stable = c.p.LastStable()
		end = min(end, segment, c.stable)
		return err
	})
	return end, err
}

// round notes the last offset of each key in [from, upTo), as far as the memory
// reaches, and then removes what is older from the whole log below that.
func (c *cleaner) round(ctx context.Context, from, upTo base.Offset) error {
	if err := c.note(ctx, from, upTo); err != nil {
		return err
	}
	c.txns.begin()
	for at := c.p.LogStart(); at < c.end; {
		next, err := c.piece(at)
		if err != nil {
			return err
		}
		at = next
		if err := c.pace.spent(ctx, c.bytesDone); err != nil {
			return err
		}
	}
	return c.p.change(func(_ *pebble.Batch, st *partitionState) error {
		st.compactedTo = max(st.compactedTo, c.end)
		return c.replaced()
	}, nil)
}

// replaced returns an error if a Raft snapshot replaced the partition since the
// run began: what was read is not there any more.
func (c *cleaner) replaced() error {
	if c.p.sh != nil && c.p.sh.imports.Load() != c.imports {
		return ErrShardImporting
	}
	return nil
}

// note fills the map and sets c.end.
func (c *cleaner) note(ctx context.Context, from, upTo base.Offset) error {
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
	c.keys = newKeyMap(records, c.o.MemoryBytes)
	c.txns.begin()
	for c.end < upTo {
		c.bytesDone = 0
		full := false
		err := c.p.scanBatches(c.end, upTo, func(b storedBatch) (bool, error) {
			if !c.keys.hasRoom(b.header.NumRecords) {
				if c.keys.used > 0 {
					full = true
					return false, nil
				}
				c.keys.grow(b.header.NumRecords)
			}
			c.bytesDone += int64(len(b.bytes))
			if err := c.noteBatch(&b); err != nil {
				return false, err
			}
			c.end = b.header.NextOffset()
			return c.bytesDone < pieceReadBytes, nil
		})
		if err != nil {
			return err
		}
		c.stats.BytesRead += c.bytesDone
		if full {
			return nil
		}
		if c.bytesDone == 0 {
			c.end = upTo // the rest was removed by compactions before
		}
		if err := c.pace.spent(ctx, c.bytesDone); err != nil {
			return err
		}
	}
	return nil
}

func (c *cleaner) noteBatch(b *storedBatch) error {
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
			c.keys.put(hashKey(r.Key), r.Offset)
		}
	}
	if err := it.Err(); err != nil {
		return c.p.readError(b.at, err)
	}
	return nil
}

// piece compacts from an offset on; it returns where the next piece begins.
// Trims wait for it, so that the batches it changes are there.
func (c *cleaner) piece(from base.Offset) (next base.Offset, err error) {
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
			return c.bytesDone < pieceReadBytes, nil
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
		return c.bytesDone < pieceReadBytes && written < pieceWriteBytes && len(edits) < pieceEdits && c.rows.bytes < pieceReadBytes, nil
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
	if err := c.rows.look(); err != nil {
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

// leads tells whether a batch has to stay, be it empty, for there is none behind it that would lead
// a reader on.
func (c *cleaner) leads(h *recordbatch.Header) bool {
	return h.NextOffset() == c.logEnd || h.NextOffset() == c.stable
}

// filter returns the batch without the records that go, nil if none stays, and
// the batch itself if all do.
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
		case c.keys.get(hashKey(r.Key)) > r.Offset:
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
		KeepEmpty:     c.leads(h),
	})
	if err != nil {
		return nil, c.p.readError(b.at, err)
	}
	return out, nil
}

// commit writes the changes of one piece, all or nothing.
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
			key, index := entryKey(kindData, p.id, e.at), entryKey(kindIndex, p.id, e.at)
			if p.sh != nil {
				if e.entry.lastOffset(e.at) < st.logStart {
					continue // a command trimmed it since it was read
				}
				key = positionKey(p.id, e.entry.position)
			}
			var err error
			if e.batch == nil {
				err = errors.Join(b.Delete(key, nil), b.Delete(index, nil))
				if e.entry.txn == txnAbort {
					err = errors.Join(err, b.Delete(entryKey(kindAborted, p.id, e.at), nil))
				}
			} else {
				err = errors.Join(b.Set(key, e.batch, nil), p.setIndex(b, e.at, &e.entry))
			}
			if err != nil {
				return err
			}
			if e.removedBytes >= 0 {
				st.bytesRemoved += uint64(e.removedBytes)
			} else { // got its delete horizon, which other deltas are counted from
				st.bytesTotal += uint64(-e.removedBytes)
			}
			st.recordsRemoved += uint64(e.removedRecords)
		}
		if removes && !c.snapshot {
			// The idempotence state is replayed from the index entries behind its
			// last snapshot, which must lie behind those that go. All that this run
			// removes was appended before now.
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
