package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sort"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keymap"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// spillPrefix begins the name of a temporary file.
const spillPrefix = "keys-"

var errNoSpaceToSpill = fmt.Errorf("%w: not enough free disk space", keymap.ErrSpill)

// mapKeys fills c.keys from the batches in [from, upTo), and sets c.end to upTo. If the keys exceed the
// memory and cannot be spilled, it stops early and sets c.end accordingly.
func (c *cleaner) mapKeys(ctx context.Context, from, upTo base.Offset, maySpill bool) (err error) {
	p := c.p
	pause := func() error {
		if err := c.pause(ctx); err != nil || !c.keys.Spilled() {
			return err
		}
		return c.checkSpillSpace(0) // records take precedence over temporary files
	}
	// The keys are lost if the run ends now, and the next run may be just as short. So that run reads only the first half
	// of what this one has read, but at least one chunk, and has time left to compact with those keys.
	var firstChunk base.Offset
	mapped := func(at base.Offset) error {
		if c.resumed && at >= upTo {
			return nil // compacts one chunk before it waits, so that even the shortest runs make progress
		}
		firstChunk = cmp.Or(firstChunk, at)
		c.progress.end = max(firstChunk, from+(at-from)/2)
		if err := c.commit(nil, from); err != nil {
			return err
		}
		return pause()
	}
	// An estimate of the records below from: the uncompacted part has one at every offset.
	clean := max(0, p.Records()-int64(p.HighWatermark()-from))
	var spilled int64
	c.end, err = c.mapBatches(from, upTo, mapped, func() bool {
		if !maySpill {
			return false
		}
		// This table, the next one and the compacted part are still to be written, and a merge may
		// hold a second copy of everything.
		keys := int64(c.keys.Len())
		if err := c.checkSpillSpace((spilled + 2*(2*keys+clean)) * keymap.EntryBytes); err != nil {
			c.spillFailed(err)
			return false
		}
		spilled += keys
		return true
	})
	if err != nil || !c.keys.Spilled() || p.LogStart() >= c.end {
		return err
	}
	// Spilled keys cannot be looked up, so the compacted part takes part in the merge.
	if _, err := c.mapBatches(0, from, func(base.Offset) error { return pause() }, func() bool { return true }); err != nil {
		return err
	}
	return c.keys.Merge(pause)
}

// mapBatches adds the records in [from, upTo) to c.keys. Whenever the table is full, it spills or stops
// as spill says. It passes the offset that it has reached to pause after each chunk, and returns the last one.
func (c *cleaner) mapBatches(from, upTo base.Offset, pause func(at base.Offset) error, spill func() bool) (at base.Offset, err error) {
	c.txns.begin()
	full := false
	for at = max(from, c.p.LogStart()); at < upTo && !full; at = max(at, c.p.LogStart()) {
		var read int64
		err := c.p.scanBatches(at, upTo, func(b storedBatch) (bool, error) {
			read += int64(len(b.bytes))
			for !c.keys.Reserve(b.header.NumRecords) {
				full = !spill()
				if full {
					return false, nil
				}
				if err := c.keys.Spill(); err != nil {
					return false, err
				}
			}
			at = b.header.NextOffset()
			return read < c.chunkBytes, c.mapBatch(&b)
		})
		c.stats.BytesRead += read
		if err != nil {
			return 0, err
		}
		if read < c.chunkBytes && !full {
			at = max(at, upTo) // the scan has ended; earlier compactions removed the rest
		}
		if err := pause(at); err != nil {
			return 0, err
		}
	}
	return at, nil
}

func (c *cleaner) mapBatch(b *storedBatch) error {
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
			c.keys.Put(r.Key, r.Offset)
		}
	}
	if err := it.Err(); err != nil {
		return c.p.readError(b.at, err)
	}
	return nil
}

// checkSpillSpace returns errNoSpaceToSpill if that many more bytes of temporary files would bring the
// volume within one headroom of rejecting records.
func (c *cleaner) checkSpillSpace(bytes int64) error {
	s := c.p.store
	if s.Volume().Headroom() == 0 {
		return nil
	}
	if err := s.BeginRead(); err != nil {
		return err
	}
	defer s.EndRead()
	if s.Volume().Probe().Free-bytes < 2*s.Volume().Headroom() {
		return errNoSpaceToSpill
	}
	return nil
}

// spillFailed logs why the run needs more than one pass, once.
func (c *cleaner) spillFailed(err error) {
	if s := c.p.store; !c.warned && s.Usable() == nil {
		c.warned = true
		s.opts.Logger.Warn("compaction cannot use temporary files; continuing in memory, which reads the partition repeatedly",
			"partition_id", c.p.id, "err", err)
	}
}

// spillFile is a temporary file of a compaction. It keeps the store open, so that Close returns after
// its removal. It bypasses diskfs.FailStopFS and the reserve: its errors affect only the compaction.
type spillFile struct {
	diskfs.BulkFile
	c    *cleaner
	path string
}

var _ keymap.File = (*spillFile)(nil)

// createSpillFile creates a file in StagedRoot. Every version's Open removes it, and checkpoints
// exclude the directory.
func (c *cleaner) createSpillFile() (_ keymap.File, err error) {
	s := c.p.store
	if err := s.BeginRead(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.EndRead()
		}
	}()
	fsys := s.opts.FS
	dir := fsys.PathJoin(s.opts.Dir, db.StagedRoot)
	if err := diskfs.MakeDir(fsys, dir); err != nil { // durably, because staged snapshots rely on it
		return nil, err
	}
	c.spillFiles++
	path := fsys.PathJoin(dir, fmt.Sprintf("%s%d-%d", spillPrefix, c.p.id, c.spillFiles))
	f, err := fsys.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return &spillFile{diskfs.BulkFile{File: f}, c, path}, nil
}

// Write appends to the file.
func (f *spillFile) Write(p []byte) (int, error) {
	n, err := f.BulkFile.Write(p)
	f.c.stats.SpillBytesWritten += int64(n)
	return n, err
}

// ReadAt reads from the file.
func (f *spillFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.BulkFile.ReadAt(p, at)
	f.c.stats.SpillBytesRead += int64(n)
	return n, err
}

// Close closes and removes the file.
func (f *spillFile) Close() error {
	s := f.c.p.store
	defer s.EndRead()
	return errors.Join(f.BulkFile.Close(), s.opts.FS.Remove(f.path))
}

// abortedWindow is the number of offsets for which a compaction loads aborted transactions at a
// time.
const abortedWindow base.Offset = 1 << 16

// txnCleaner tracks transactions during one pass over a partition. The pass stays below the last
// stable offset, so every transaction has ended.
type txnCleaner struct {
	// known holds the aborted transactions with offsets in [from, to), per producer in marker
	// order.
	known    map[int64][]layout.Aborted
	from, to base.Offset
	// data is the set of producers that have had records since their last marker.
	data map[int64]struct{}
}

// begin starts a pass.
func (t *txnCleaner) begin() { *t = txnCleaner{data: make(map[int64]struct{})} }

// aborted reports whether a data batch belongs to an aborted transaction. It also records that the
// transaction's marker is still needed.
func (t *txnCleaner) aborted(p *Partition, b *storedBatch) (bool, error) {
	if !b.header.IsTransactional() {
		return false, nil
	}
	if b.header.NumRecords > 0 {
		t.data[b.header.ProducerID] = struct{}{}
	}
	if int64(b.at) >= p.abortedTo.Load() {
		return false, nil
	}
	if b.at < t.from || b.at >= t.to {
		if err := t.load(p, b.at); err != nil {
			return false, err
		}
	}
	known := t.known[b.header.ProducerID]
	i := sort.Search(len(known), func(i int) bool { return known[i].Marker >= b.at })
	return i < len(known) && known[i].First <= b.at, nil
}

func (t *txnCleaner) load(p *Partition, from base.Offset) (err error) {
	p.mu.RLock()
	gen := p.generationLocked()
	p.mu.RUnlock()
	it, err := p.store.KV().NewIter(p.bounds(keys.KindAborted, 0, math.MaxInt64))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	t.known, t.from, t.to = make(map[int64][]layout.Aborted), from, from+abortedWindow
	return p.scanAborted(it, gen, t.from, t.to, func(e *layout.Aborted) {
		t.known[e.Producer] = append(t.known[e.Producer], *e)
	})
}

// filterMarker returns a marker unchanged while its transaction has records. The first pass that
// finds none sets a delete horizon, after which the marker and its aborted transaction entry are
// removed.
func (c *cleaner) filterMarker(b *storedBatch) ([]byte, error) {
	h := &b.header
	_, needed := c.txns.data[h.ProducerID]
	delete(c.txns.data, h.ProducerID)
	if needed || !b.entry.Txn.IsMarker() || c.mustKeep(h) {
		return b.bytes, nil
	}
	if c.o.pastHorizon(h) && c.p.expire(h.NextOffset()) {
		return nil, nil
	}
	c.keepUntilHorizon(h)
	out, _, err := recordbatch.Filter(b.bytes, c.unpack, func(*recordbatch.Record) bool { return true },
		recordbatch.FilterOptions{DeleteHorizon: c.horizon})
	if err != nil {
		return nil, c.p.readError(b.at, err)
	}
	return out, nil
}
