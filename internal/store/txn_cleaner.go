package store

import (
	"errors"
	"math"
	"sort"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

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
	it, err := p.store.db.NewIter(p.bounds(keys.KindAborted, 0, math.MaxInt64))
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
	if h.HasDeleteHorizon() && h.BaseTimestamp <= c.o.Now && c.p.expire(h.NextOffset()) {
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
