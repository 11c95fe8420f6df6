package backup

import (
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// scrubBytesMin is the default of Options.ScrubBytes.
	scrubBytesMin = 256 << 20
	// scrubPeriod is the time in which successive Runs read all of a backup.
	scrubPeriod = 7 * 24 * time.Hour
)

// ScrubPosition is where the next Run continues to check the batches that it reuses.
type ScrubPosition struct {
	Partition base.PartitionID `json:"partition"`
	Offset    base.Offset      `json:"offset"`
	// Time is when the position was reached.
	Time time.Time `json:"time"`
}

// load reads the Record of the previous backup, if there is one, and checks the next part of its batches.
// Nothing else reads them before a restore.
func (r *run) load(ctx context.Context, s *store.Store) (err error) {
	r.record, err = Load(s)
	if err != nil || r.record == nil {
		return err
	}
	if r.record.Cluster != r.contents.Cluster {
		return nil // it must be rejected, even if it is corrupt
	}
	at, left, size := &r.record.Scrubbed, r.ScrubBytes, int64(s.Metrics().UncompressedBytes)
	if !at.Time.IsZero() {
		share := min(r.listedAt.Sub(at.Time), scrubPeriod).Seconds() / scrubPeriod.Seconds()
		left += int64(max(share, 0) * float64(size))
	}
	at.Time = r.listedAt
	if size <= left { // this also covers the indexes, but cannot continue in the next Run
		_, err := s.Verify(ctx, func(base.PartitionID, store.Segment) error { return nil })
		return err
	}
	var ids []base.PartitionID
	for _, t := range r.record.Topics {
		ids = append(ids, t.PartitionIDs...)
	}
	slices.Sort(ids)
	first, _ := slices.BinarySearch(ids, at.Partition)
	for _, id := range ids[first:] {
		if id != at.Partition {
			at.Partition, at.Offset = id, 0
		}
		left, err = at.advance(ctx, s, left)
		if err != nil || left <= 0 {
			return err
		}
	}
	at.Partition, at.Offset = 0, 0
	return nil
}

// advance reads local batches until the partition ends or no bytes are left, and returns those that are.
func (at *ScrubPosition) advance(ctx context.Context, s *store.Store, left int64) (int64, error) {
	p, err := s.Partition(at.Partition)
	if err != nil {
		return 0, err
	}
	defer s.Forget(p) // see run.reclaim
	local, err := p.LocalStart()
	if err != nil {
		return 0, err
	}
	f := storetype.Fetch{Raw: true}
	for at.Offset = max(at.Offset, local, p.LogStart()); left > 0 && at.Offset < p.HighWatermark(); left -= int64(f.Bytes) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		if err := p.Read(&f, at.Offset, int(min(left, fetchBytes))); err != nil || len(f.Batches) == 0 {
			return left, err
		}
		last, err := recordbatch.ParseHeader(f.Batches[len(f.Batches)-1])
		if err != nil {
			return 0, err
		}
		at.Offset = last.NextOffset()
	}
	return left, nil
}
