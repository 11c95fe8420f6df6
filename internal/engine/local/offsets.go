package local

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// OffsetsLog adapts a __consumer_offsets partition for the coordinator.
type OffsetsLog struct {
	Stored *store.Partition
	Clock  base.Clock
}

// Encode builds a batch from records, unless ctx has ended. A non-nil producer makes the batch
// transactional.
func (o *OffsetsLog) Encode(ctx context.Context, producer *coordinator.Producer, records []coordinator.KV) ([]byte, recordbatch.Header, error) {
	if err := ctx.Err(); err != nil {
		return nil, recordbatch.Header{}, err
	}
	var b recordbatch.Builder
	b.Reset(nil)
	now := o.Clock.Now().UnixMilli()
	for _, kv := range records {
		if err := b.Append(now, kv.Key, kv.Value, nil); err != nil {
			return nil, recordbatch.Header{}, err
		}
	}
	opts := recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}
	if producer != nil {
		opts = recordbatch.FinishOptions{ProducerID: producer.ID, ProducerEpoch: producer.Epoch, BaseSequence: recordbatch.NoSequence, Transactional: true}
	}
	batch, err := b.Finish(opts)
	if err != nil {
		return nil, recordbatch.Header{}, err
	}
	h, err := recordbatch.ParseHeader(batch)
	return batch, h, err
}

// Since implements coordinator.Log. A standalone Log's coordinator never changes.
func (o *OffsetsLog) Since() time.Time { return time.Time{} }

// Confirm implements coordinator.Log. A standalone Log's coordinator never changes.
func (o *OffsetsLog) Confirm(context.Context) error { return nil }

// Replay implements coordinator.Log. It reads only durable records.
func (o *OffsetsLog) Replay(ctx context.Context, fn func(coordinator.Entry) error) error {
	f := storetype.Fetch{Raw: true}
	var it recordbatch.Iterator
	d := recordbatch.NewDecompressor(engine.MaxDecompressedBytes)
	end := o.Stored.HighWatermark()
	for at := o.Stored.LogStart(); at < end; {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := o.Stored.Read(&f, at, 1<<20); err != nil {
			return err
		}
		if len(f.Batches) == 0 {
			return fmt.Errorf("%w: no batch at offset %d below the high watermark %d", storetype.ErrCorrupt, at, end)
		}
		for _, batch := range f.Batches {
			if err := it.Reset(batch, d); err != nil {
				return err
			}
			if err := replayBatch(batch, &it, at, fn); err != nil {
				return err
			}
			at = it.Header().NextOffset()
		}
	}
	return nil
}

// ReplayRecords is Replay without markers, for a log in which they have no meaning. An
// administrator may have written some.
func (o *OffsetsLog) ReplayRecords(ctx context.Context, fn func(key, value []byte) error) error {
	return o.Replay(ctx, func(e coordinator.Entry) error {
		if e.Marker {
			return nil
		}
		return fn(e.Key, e.Value)
	})
}

// replayBatch calls fn for the batch's records at or after from. The iterator must have been reset
// to the batch.
func replayBatch(batch []byte, it *recordbatch.Iterator, from base.Offset, fn func(coordinator.Entry) error) error {
	h := it.Header()
	e := coordinator.Entry{Producer: recordbatch.NoProducerID}
	if h.IsTransactional() {
		e.Producer = h.ProducerID
	}
	if h.IsControl() {
		if h.NumRecords == 0 || !h.IsTransactional() {
			return nil // a marker compacted away with its transaction, or another control batch
		}
		m, err := recordbatch.ParseMarker(batch)
		if err != nil {
			return err
		}
		e.Offset, e.Marker, e.Commit = h.BaseOffset, true, m.Commit
		return fn(e)
	}
	for it.Next() {
		r := it.Record()
		if r.Offset < from {
			continue
		}
		e.Offset, e.Key, e.Value = r.Offset, r.Key, r.Value
		if err := fn(e); err != nil {
			return fmt.Errorf("offset %d: %w", r.Offset, err)
		}
	}
	return it.Err()
}
