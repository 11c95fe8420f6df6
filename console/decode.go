package console

import (
	"context"
	"errors"
	"net/http"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// batchBytes is the decompression buffer of a reader. A batch that needs more, up to
	// recordbatch.DefaultMaxDecompressedBytes, waits for one of largeBatchesMax slots.
	batchBytes      = 4 << 20
	largeBatchesMax = 2
	// legacyBytes bounds a decompressed message of formats 0 and 1, whose records are decoded at once.
	legacyBytes = 8 << 20
)

// recordFunc receives a record, which is valid until it returns. It returns false to end the read.
type recordFunc func(partition int32, r *recordbatch.Record) bool

// decoder decodes Fetch responses one batch and one record at a time.
type decoder struct {
	buffer  *recordbatch.Decompressor
	large   chan struct{} // the slots, shared by all readers
	each    recordFunc
	ended   bool            // each has returned false
	waiting map[int32]int64 // if not nil, fetch updates it; see scan
}

func (c *Console) newDecoder(each recordFunc) *decoder {
	return &decoder{buffer: recordbatch.NewDecompressor(batchBytes), large: c.large, each: each}
}

// partition passes on the committed records of a span, and advances the span.
func (d *decoder) partition(ctx context.Context, s *span, p *kmsg.FetchResponseTopicPartition) error {
	batches := adminclient.NewBatches(p)
	for s.from < s.to && !d.ended && batches.Next() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		batch := batches.Batch()
		if adminclient.IsLegacy(batch) {
			if err := d.legacy(ctx, s, batch); err != nil {
				return err
			}
			continue
		}
		h, visible, err := batches.Verify()
		if err != nil {
			return err
		}
		if visible && int64(h.LastOffset()) >= s.from {
			if err := d.batch(ctx, s, batch); err != nil || d.ended {
				return err
			}
		}
		s.from = max(s.from, int64(h.NextOffset()))
	}
	return nil
}

func (d *decoder) batch(ctx context.Context, s *span, batch []byte) error {
	var it recordbatch.Iterator
	if err := it.Reset(batch, d.buffer); errors.As(err, new(*recordbatch.DecompressedTooLargeError)) {
		if err := d.acquireLarge(ctx); err != nil {
			return err
		}
		defer func() { <-d.large }()
		if err := it.Reset(batch, nil); err != nil {
			return err
		}
	}
	for it.Next() && d.record(s, it.Record()) {
	}
	return it.Err()
}

// legacy decodes a message of format 0 or 1.
func (d *decoder) legacy(ctx context.Context, s *span, message []byte) error {
	if err := d.acquireLarge(ctx); err != nil {
		return err
	}
	defer func() { <-d.large }()
	got, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: s.from}, &kmsg.FetchResponseTopicPartition{RecordBatches: message}, legacyDecompressor{}, nil)
	for _, r := range got.Records {
		if !d.record(s, &recordbatch.Record{Offset: base.Offset(r.Offset), Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value}) {
			return nil
		}
	}
	s.from = max(s.from, next)
	return got.Err
}

// record passes on a record of the span, and reports whether more are wanted.
func (d *decoder) record(s *span, r *recordbatch.Record) bool {
	switch at := int64(r.Offset); {
	case at >= s.to:
		return false
	case at >= s.from:
		s.from = at + 1
		d.ended = !d.each(s.partition.Number, r)
	}
	return !d.ended
}

func (d *decoder) acquireLarge(ctx context.Context) error {
	select {
	case d.large <- struct{}{}:
		return nil
	case <-ctx.Done():
		return &pageError{status: http.StatusServiceUnavailable, text: "Other pages are using the memory for large batches.", todo: "Stop a search or a download, and try again."}
	}
}

type legacyDecompressor struct{}

// Decompress implements kgo.Decompressor.
func (legacyDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	return recordbatch.NewDecompressor(legacyBytes).Decompress(recordbatch.Codec(codec), src)
}
