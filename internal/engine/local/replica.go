package local

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// AwaitOffsetForTime finds the first record with a timestamp at or after ms. No transaction marker matches.
// It waits for a download from remote storage.
func AwaitOffsetForTime(ctx context.Context, r *store.Partition, d *recordbatch.Decompressor, ms int64) (at base.Offset, t time.Time, err error) {
	err = storetype.AwaitDownloads(ctx, r, func() (err error) {
		at, t, err = offsetForTime(r, d, ms, true)
		return err
	})
	return at, t, err
}

// offsetForTime finds the first record with a timestamp at or after ms.
func offsetForTime(r *store.Partition, d *recordbatch.Decompressor, ms int64, skipMarkers bool) (base.Offset, time.Time, error) {
	findBatch := r.OffsetForTime
	if skipMarkers {
		findBatch = r.DataOffsetForTime
	}
	end := r.HighWatermark()
	f := storetype.Fetch{Lookup: true, Raw: true}
	var it recordbatch.Iterator
	// The record is in the first batch that the index finds, unless a trim or compaction removed it. The
	// result is then in a later batch, or does not exist.
	for from := r.LogStart(); ; {
		at, found, err := findBatch(from, ms)
		if err != nil {
			return 0, time.Time{}, err
		}
		from = max(from, at)
		if !found || from >= end {
			break
		}
		err = r.Read(&f, from, 1)
		if start := r.LogStart(); err != nil && from < start {
			from = start // trimmed concurrently
			continue
		}
		if err != nil {
			return 0, time.Time{}, err
		}
		if len(f.Batches) == 0 {
			break
		}
		for _, b := range f.Batches {
			if err := it.Reset(b, d); err != nil {
				return 0, time.Time{}, err
			}
			for it.Next() {
				if rec := it.Record(); rec.Offset >= from && rec.Timestamp >= ms {
					return rec.Offset, time.UnixMilli(rec.Timestamp), nil
				}
			}
			if err := it.Err(); err != nil {
				return 0, time.Time{}, err
			}
			from = it.Header().LastOffset() + 1
		}
	}
	if r.Leaving() {
		return 0, time.Time{}, storetype.ErrPartitionDropped
	}
	return end, time.Time{}, nil
}

// Replica adapts a partition in the local store for the Kafka listener.
type Replica struct{ *store.Partition }

var _ kafkatype.Replica = Replica{}

func (r Replica) RecordForTime(d *recordbatch.Decompressor, ms int64, skipMarkers bool) (at base.Offset, timestamp int64, found bool, err error) {
	at, t, err := offsetForTime(r.Partition, d, ms, skipMarkers)
	if errors.Is(err, recordbatch.ErrDecompressedTooLarge) {
		// The application wrote this batch directly: the listener rejects batches that d cannot
		// decompress.
		at, t, err = offsetForTime(r.Partition, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms, skipMarkers)
	}
	if err != nil || t.IsZero() {
		return 0, 0, false, err
	}
	return at, t.UnixMilli(), true, nil
}

func (r Replica) Producers(context.Context) ([]kafkatype.ProducerState, error) {
	list, err := r.Partition.Producers()
	states := make([]kafkatype.ProducerState, len(list))
	for i, p := range list {
		states[i] = kafkatype.ProducerState(p)
	}
	return states, err
}
