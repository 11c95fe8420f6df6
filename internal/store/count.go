package store

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/layout"
)

// countBatchesMax limits the index entries that CountRecords reads.
const countBatchesMax = 10_000

// CountRecords returns the number of records in [from, to), without transaction markers and, if committed
// is set, aborted records. open is how many of them belong to transactions without a marker in the range.
// to must be the end of a batch.
//
// The totals in the index include markers, so CountRecords reads an entry for each batch. The offsets before
// the first entry and after the last one that it reads count as records.
func (p *Partition) CountRecords(from, to base.Offset, committed bool) (n, open int64, err error) {
	if from >= to {
		return 0, 0, nil
	}
	n, next, batches := int64(to-from), base.NoOffset, 0
	unended := make(map[int64]int64) // the records of each producer's transaction
	err = p.scanIndex(from, to, func(at base.Offset, e *layout.IndexEntry) bool {
		if next == base.NoOffset {
			next = at
		}
		records := int64(e.Records)
		if e.Txn.IsMarker() {
			if records = 0; committed && e.Txn != layout.TxnCommit {
				n -= unended[e.ProducerID]
			}
			delete(unended, e.ProducerID)
		} else if e.Txn == layout.TxnData {
			unended[e.ProducerID] += records
		}
		end := e.LastOffset(at) + 1
		n, next, batches = n+records-int64(end-next), end, batches+1
		return batches < countBatchesMax
	})
	for _, records := range unended {
		open += records
	}
	return n, open, err
}
