package mirror

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
)

// reader iterates over the committed records of one partition in a Fetch response. It decompresses one batch at a time.
type reader struct {
	batches *adminclient.Batches
	buffer  *recordbatch.Decompressor
	it      recordbatch.Iterator
	inBatch bool

	next int64 // the offset after the records and batches that were passed
	gap  bool  // compaction has removed an offset before next
	err  error
}

// newReader returns a reader of the records from an offset. They stay valid when buffer is used again.
func newReader(p *kmsg.FetchResponseTopicPartition, from int64, buffer *recordbatch.Decompressor) *reader {
	return &reader{batches: adminclient.NewBatches(p), buffer: buffer, next: from}
}

// read returns the next record, or nil at the end or after an error. The next call overwrites the struct.
func (r *reader) read() *recordbatch.Record {
	for r.err == nil {
		for r.inBatch && r.it.Next() {
			if rec := r.it.Record(); int64(rec.Offset) >= r.next {
				r.skipTo(int64(rec.Offset))
				r.next++
				return rec
			}
		}
		if r.inBatch {
			r.inBatch, r.err = false, r.it.Err()
			if r.err != nil {
				break
			}
			r.skipTo(int64(r.it.Header().NextOffset()))
		}
		if !r.batches.Next() {
			break
		}
		h, visible, err := r.batches.Verify()
		r.err = err
		if err != nil {
			break
		}
		r.skipTo(int64(h.BaseOffset))
		if visible {
			r.inBatch, r.err = true, r.it.Reset(r.batches.Batch(), r.buffer)
			r.buffer.Detach()
		} else {
			r.next = max(r.next, int64(h.NextOffset()))
		}
	}
	return nil
}

// seek reads up to an offset, and returns its record, or nil.
func (r *reader) seek(offset int64) *recordbatch.Record {
	for rec := r.read(); rec != nil && int64(rec.Offset) <= offset; rec = r.read() {
		if int64(rec.Offset) == offset {
			return rec
		}
	}
	return nil
}

func (r *reader) skipTo(offset int64) {
	if offset > r.next {
		r.next, r.gap = offset, true
	}
}

// endOf returns the offset after the complete batches of a response, and at least from.
func endOf(p *kmsg.FetchResponseTopicPartition, from int64) int64 {
	for batches := adminclient.NewBatches(p); batches.Next(); {
		if h, err := recordbatch.ParseHeader(batches.Batch()); err == nil { // a reader reports the error
			from = max(from, int64(h.NextOffset()))
		}
	}
	return from
}
