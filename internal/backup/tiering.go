package backup

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/segments"
	"github.com/leatlog/leat/internal/store"
)

// tierEveryBytes is how much of a partition's tiered records a backup keeps on disk before it uploads them.
const tierEveryBytes = 256 << 20

// OpenBucket is called with the source's cluster id. It returns the id of a bucket and a function that uploads to it.
type OpenBucket func(ctx context.Context, cluster string) (id string, put store.PutSegment, err error)

// openTiering connects to the bucket, if there is one. It rejects a backup whose records are in another.
func (r *run) openTiering(ctx context.Context, d *directory) (err error) {
	bucket := ""
	if r.Bucket != nil {
		if bucket, r.put, err = r.Bucket(ctx, r.record.Cluster); err != nil {
			return err
		}
	}
	if r.s.HasRemote() && bucket != r.record.Bucket {
		return d.reject("directory references records in the bucket of its earlier backups; specify that bucket, or another directory")
	}
	r.record.Bucket = bucket
	return nil
}

// tier moves a partition's records below an offset to the bucket, and frees their space. The Copier must be flushed.
func (r *run) tier(ctx context.Context, id base.PartitionID, below base.Offset) error {
	moved, err := r.s.TierCopied(ctx, id, store.TierOptions{Below: below, Put: r.put})
	if err != nil || moved == 0 {
		return err
	}
	return r.s.Reclaim(ctx)
}

// tierAll calls tier for the partitions whose source has tiered records.
func (r *run) tierAll(ctx context.Context) error {
	for _, t := range r.record.Topics {
		for _, id := range t.PartitionIDs {
			if b := r.copied[id]; r.put != nil && b.LocalStart > b.LogStart {
				if err := r.tier(ctx, id, b.LocalStart); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// floors returns Result.Floor.
func (r *run) floors() func(base.PartitionID) base.Offset {
	starts, next := make(segments.Floors), r.record.NextPartition
	for _, t := range r.record.Topics {
		for _, id := range t.PartitionIDs {
			starts[id] = r.copied[id].LogStart
		}
	}
	return func(id base.PartitionID) base.Offset {
		if start, ok := starts[id]; ok || id >= next {
			return start
		}
		return segments.Deleted
	}
}
