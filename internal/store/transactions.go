package store

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// Transaction returns the first offset of a producer's open transaction and the offset of its last
// marker, each -1 if there is none. Before appending a transactional batch, call Transaction and
// then consult the transaction coordinator; see Append.Ended. The result may be ahead of the
// readable data. In a replicated partition it may lag other replicas; an append based on a stale
// result is rejected.
func (p *Partition) Transaction(producerID int64) (first, ended base.Offset) {
	x := p.app.producers.PeekTransaction(producerID)
	return x.First, x.Ended
}

// LastStable returns the last stable offset, the limit for read_committed readers. With an open
// transaction, it is the first offset of the oldest one, or the log start offset if that is higher.
// Otherwise it is the high watermark.
func (p *Partition) LastStable() base.Offset { return p.stableBelow(p.HighWatermark()) }

// Unstable returns the first offset of the oldest open transaction, or the log start offset if that
// is higher.
func (p *Partition) Unstable() (first base.Offset, open bool) {
	if first = base.Offset(p.unstable.Load()) - 1; first < 0 {
		return 0, false
	}
	return max(first, p.LogStart()), true
}

// stableBelow returns the last stable offset for a previously loaded high watermark. A transaction
// that began since then lies above hw.
func (p *Partition) stableBelow(hw base.Offset) base.Offset {
	if first, open := p.Unstable(); open {
		return min(hw, first)
	}
	return hw
}

// setUnstable publishes the first offset of the oldest open transaction, or -1. Call it before
// advancing the high watermark, so that readers compute a correct last stable offset.
func (p *Partition) setUnstable(first base.Offset) {
	if u := int64(first) + 1; p.unstable.Load() != u {
		p.unstable.Store(u)
	}
}

// transactional returns a batch's role in a transaction and, for a marker, its contents.
func (a *Append) transactional() (kind layout.TxnKind, m recordbatch.Marker, err error) {
	h := &a.Header
	switch {
	case !h.IsTransactional() && !h.IsControl():
		return layout.TxnNone, m, nil
	case h.IsControl():
		if m, err = recordbatch.ParseMarker(a.Batch); err != nil {
			return layout.TxnNone, m, err
		}
		if m.Commit {
			return layout.TxnCommit, m, nil
		}
		return layout.TxnAbort, m, nil
	case h.ProducerID < 0 || h.ProducerEpoch < 0:
		return layout.TxnNone, m, fmt.Errorf("%w: transactional batch has producer ID %d and epoch %d", recordbatch.ErrInvalidRecord, h.ProducerID, h.ProducerEpoch)
	case h.BaseSequence == recordbatch.NoSequence:
		return layout.TxnPlain, m, nil
	}
	return layout.TxnData, m, nil
}

// indexTxnBatch is indexBatch for a batch that may be transactional. It returns the first offset of
// the oldest transaction that is open afterwards, or -1.
func (p *Partition) indexTxnBatch(b *pebble.Batch, at base.Offset, e *layout.IndexEntry, now int64, long time.Duration) (unstable base.Offset, err error) {
	first := base.Offset(-1)
	if e.Txn == layout.TxnAbort {
		first = p.app.producers.Transaction(e.ProducerID).First
	}
	if err := p.advanceLastRecord(b, at, e); err != nil {
		return -1, err
	}
	if err := p.indexBatch(b, at, e, now, long); err != nil {
		return -1, err
	}
	unstable = p.app.producers.Unstable()
	if first < 0 {
		return unstable, nil
	}
	stable := unstable
	if stable < 0 {
		stable = p.app.Next
	}
	return unstable, p.noteAborted(b, layout.Aborted{Marker: at, Producer: e.ProducerID, First: first, Stable: stable})
}

// noteAborted stores an aborted transaction with its marker.
func (p *Partition) noteAborted(b *pebble.Batch, e layout.Aborted) error {
	// Update abortedTo first, so that no reader misses the entry.
	p.abortedTo.Store(int64(e.Marker) + 1)
	return b.Set(keys.Entry(keys.KindAborted, p.id, e.Marker), e.Encode(), nil)
}

// loadAborted initializes abortedTo from the last aborted transaction.
func (p *Partition) loadAborted(db pebble.Reader) error {
	if p.store.format.version.Load() < formatTransactions {
		return nil
	}
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: keys.Partition(keys.KindAborted, p.id), UpperBound: keys.PartitionEnd(keys.KindAborted, p.id)})
	if err != nil {
		return err
	}
	if it.Last() {
		p.abortedTo.Store(int64(keys.EntryOffset(it.Key())) + 1)
	}
	return it.Close()
}

// scanAborted calls fn for the aborted transactions that have offsets in [lo, hi), excluding
// transactions that are still open. The iterator must cover the partition's aborted transactions,
// and must have been created after gen was taken.
func (p *Partition) scanAborted(it *pebble.Iterator, gen generation, lo, hi base.Offset, fn func(e *layout.Aborted)) error {
	var e layout.Aborted
	unrelated := 0
	for ok := it.SeekGE(keys.Entry(keys.KindAborted, p.id, lo)); ok; {
		if err := p.decodeAborted(it, &e); err != nil {
			return err
		}
		if e.First < hi {
			fn(&e)
		} else {
			unrelated++
		}
		if e.Stable >= hi {
			break // every transaction that began below hi had ended
		}
		if unrelated < abortedRunEntries {
			ok = it.Next()
			continue
		}
		unrelated = 0
		next, err := p.abortedIndex.skip(p, it, gen, &e, hi)
		if err != nil {
			return err
		}
		ok = it.SeekGE(keys.Entry(keys.KindAborted, p.id, next))
	}
	return it.Error()
}

// decodeAborted decodes the aborted transaction at the iterator's position.
func (p *Partition) decodeAborted(it *pebble.Iterator, e *layout.Aborted) error {
	p.abortedIndex.decoded.Add(1)
	e.Marker = keys.EntryOffset(it.Key())
	v, err := it.ValueAndErr()
	if err == nil {
		err = e.Decode(v)
	}
	if err != nil {
		return &CorruptBatchError{p.id, e.Marker, err}
	}
	return nil
}

// AbortedTransaction is an aborted transaction that overlaps a read. The producer's batches from
// First up to its next abort marker are not committed.
type AbortedTransaction struct {
	ProducerID int64
	First      base.Offset
	Marker     base.Offset // offset of the abort marker
}

// IsAborted reports whether a fetched batch belongs to an aborted transaction. It takes logarithmic
// time, and must not be called concurrently.
func (f *Fetch) IsAborted(h *recordbatch.Header) bool {
	if len(f.Aborted) == 0 || !h.IsTransactional() || h.IsControl() {
		return false
	}
	if len(f.sortedFrom) != len(f.Aborted) || &f.sortedFrom[0] != &f.Aborted[0] {
		f.sortedFrom, f.sorted = f.Aborted, append(f.sorted[:0], f.Aborted...)
		slices.SortFunc(f.sorted, compareAborted)
	}
	// The producer's next abort marker.
	i, _ := slices.BinarySearchFunc(f.sorted, AbortedTransaction{ProducerID: h.ProducerID, Marker: h.BaseOffset}, compareAborted)
	return i < len(f.sorted) && f.sorted[i].ProducerID == h.ProducerID && f.sorted[i].First <= h.BaseOffset
}

func compareAborted(a, b AbortedTransaction) int {
	return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.Marker, b.Marker))
}

// readAborted adds the aborted transactions for the batches in f, which were read starting at from.
// The iterator must not reflect later removals of those batches' markers: a reader drops a
// producer's batches until it sees the marker, and would drop committed batches if the marker were
// gone.
func (p *Partition) readAborted(f *Fetch, view *pebble.Iterator, from base.Offset) error {
	last, err := recordbatch.ParseHeader(f.Batches[len(f.Batches)-1])
	if err != nil {
		return err
	}
	return p.scanAborted(view, f.gen, from, last.NextOffset(), func(e *layout.Aborted) {
		f.Aborted = append(f.Aborted, AbortedTransaction{ProducerID: e.Producer, First: e.First, Marker: e.Marker})
	})
}

// diskAborted is readAborted for batches read from disk. It uses the same view as the iterator that
// read them, regardless of concurrent trims or compactions.
func (p *Partition) diskAborted(f *Fetch, it *pebble.Iterator, from base.Offset) error {
	if !f.Committed || len(f.Batches) == 0 || int64(from) >= p.abortedTo.Load() {
		return nil
	}
	view, err := it.Clone(pebble.CloneOptions{IterOptions: p.bounds(keys.KindAborted, 0, math.MaxInt64)})
	if err == nil {
		err = errors.Join(p.readAborted(f, view, from), view.Close())
	}
	if err != nil {
		f.forget()
	}
	return err
}

// tailAborted is readAborted for batches from the tail cache. It returns false and discards the
// batches if, since they were taken, markers were removed by a compaction or a partition drop, or a
// Raft snapshot replaced the partition. The caller must then read the batches and aborted
// transactions from disk.
func (p *Partition) tailAborted(f *Fetch, from base.Offset) (same bool, err error) {
	view, err := p.store.db.NewIter(p.bounds(keys.KindAborted, 0, math.MaxInt64))
	if err != nil {
		f.forget()
		return false, err
	}
	if same = p.isCurrent(f.gen); same {
		err = p.readAborted(f, view, from)
	}
	if err = errors.Join(err, view.Close()); err != nil || !same {
		f.forget()
	}
	return same, err
}
