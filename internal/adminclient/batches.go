package adminclient

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
)

// In all message formats, the length field ends at lengthEnd and the magic byte is at magicAt.
const lengthEnd, magicAt = 12, 16

// Batches iterates over the batches of one partition in a Fetch response, and follows its aborted transactions.
type Batches struct {
	batch, rest []byte
	upcoming    []kmsg.FetchResponseTopicPartitionAbortedTransaction // sorted by first offset
	aborted     map[int64]bool                                       // by producer
}

// NewBatches returns an iterator over the batches of p, whose aborted transactions it sorts.
func NewBatches(p *kmsg.FetchResponseTopicPartition) *Batches {
	slices.SortFunc(p.AbortedTransactions, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	return &Batches{rest: p.RecordBatches, upcoming: p.AbortedTransactions, aborted: make(map[int64]bool)}
}

// Next advances to the next batch. It returns false at the end of the response, which may be part of a batch.
func (b *Batches) Next() bool {
	if len(b.rest) <= magicAt {
		return false
	}
	size := lengthEnd + int64(binary.BigEndian.Uint32(b.rest[lengthEnd-4:]))
	if size > int64(len(b.rest)) {
		return false
	}
	b.batch, b.rest = b.rest[:size], b.rest[size:]
	return true
}

// Batch returns the current batch, which aliases the response.
func (b *Batches) Batch() []byte { return b.batch }

// Verify checks the current batch, and reports whether a consumer sees its records: they are neither markers nor
// aborted. The caller must verify the batches in order, and omit only those for which [IsLegacy] is true.
func (b *Batches) Verify() (h recordbatch.Header, visible bool, err error) {
	h, err = recordbatch.Verify(b.batch)
	if err != nil {
		return h, false, err
	}
	for ; len(b.upcoming) > 0 && b.upcoming[0].FirstOffset <= int64(h.LastOffset()); b.upcoming = b.upcoming[1:] {
		b.aborted[b.upcoming[0].ProducerID] = true
	}
	if !h.IsControl() {
		return h, !h.IsTransactional() || !b.aborted[h.ProducerID], nil
	}
	// Not every control batch is a transaction marker.
	if m, err := recordbatch.ParseMarker(b.batch); err == nil && !m.Commit {
		delete(b.aborted, h.ProducerID)
	}
	return h, false, nil
}

// IsLegacy reports whether a batch is a message of format 0 or 1, which Apache Kafka before 4.0 may still hold.
func IsLegacy(batch []byte) bool { return len(batch) > magicAt && batch[magicAt] < recordbatch.Magic }
