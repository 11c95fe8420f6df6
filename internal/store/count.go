package store

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// countBatchesMax limits the index entries that CountRecords reads.
const countBatchesMax = 10_000

// CountRecords returns the number of records in [from, to), without transaction markers, aborted Updates and, if committed
// is set, other aborted records. open is how many of them belong to transactions without a marker in the range.
// to must be the end of a batch.
//
// The totals in the index include markers, so CountRecords reads an entry for each batch. An offset that it has not
// examined counts as a record: one beyond countBatchesMax, below the log start offset, or above the high watermark.
func (p *Partition) CountRecords(from, to base.Offset, committed bool) (n, open int64, err error) {
	lo, hi := max(from, p.LogStart()), min(to, p.HighWatermark())
	if lo >= hi {
		return max(0, int64(to-from)), 0, nil
	}
	first, err := p.batchAtOrBefore(lo)
	if err != nil {
		return 0, 0, err
	}
	var headErr error
	examined, batches := hi, 0
	unended := make(map[int64]int64) // the records of each producer's transaction
	err = p.scanIndex(first, hi, func(at base.Offset, e *layout.IndexEntry) bool {
		records, end := int64(e.Records), e.LastOffset(at)+1
		switch {
		case end <= lo:
			return true
		case e.Txn.IsMarker():
			records = 0
			hidesAborted := committed || recordbatch.IsUpdateProducer(e.ProducerID)
			if hidesAborted && e.Txn != layout.TxnCommit {
				n -= unended[e.ProducerID]
			}
			delete(unended, e.ProducerID)
		case at < lo && records == int64(end-at):
			records = int64(end - lo)
		case at < lo: // the index does not tell which records compaction has removed
			records, headErr = p.countInBatch(lo, end)
		}
		if e.Txn == layout.TxnData {
			unended[e.ProducerID] += records
		}
		n, batches = n+records, batches+1
		if batches == countBatchesMax {
			examined = min(end, hi)
		}
		return batches < countBatchesMax
	})
	for _, records := range unended {
		open += records
	}
	trimmed := max(0, p.LogStart()-lo) // during the scan, which may have taken those offsets for a hole
	return min(n+int64(lo-from+trimmed+to-examined), int64(to-from)), open, errors.Join(err, headErr)
}

// batchAtOrBefore returns the base offset of the last batch that begins at or before an offset, or else that offset.
func (p *Partition) batchAtOrBefore(at base.Offset) (first base.Offset, err error) {
	if err := p.store.BeginRead(); err != nil {
		return 0, err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	it, err := p.store.KV().NewIter(p.bounds(keys.KindIndex, 0, at+1))
	if err != nil {
		return 0, err
	}
	if it.Last() {
		at = keys.EntryOffset(it.Key())
	}
	return at, it.Close()
}

// countInBatch counts the records from an offset to the end of its batch.
func (p *Partition) countInBatch(from, end base.Offset) (n int64, err error) {
	p.store.counting.Lock()
	defer p.store.counting.Unlock()
	err = p.eachRecord(context.Background(), from, end, func(_ *recordbatch.Header, r *recordbatch.Record) {
		if r.Offset >= from {
			n++
		}
	})
	if errors.Is(err, errors.ErrUnsupported) { // the batch is in tiered storage
		return int64(end - from), nil
	}
	return n, err
}
