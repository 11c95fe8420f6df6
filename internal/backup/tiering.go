package backup

import (
	"context"
	"encoding/hex"
	"errors"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

const (
	// tierEveryBytes is how much of the tiered records a backup keeps on disk before it uploads them.
	tierEveryBytes = 256 << 20
	// tieredStallMax replaces stallMax for a tiered topic, for which the Source returns nothing during a download.
	tieredStallMax = time.Minute
)

// Tiered reports whether the topic uses tiered storage.
func (t *Topic) Tiered() bool {
	return strings.EqualFold(strings.TrimSpace(t.Properties["remote.storage.enable"]), "true")
}

// OpenBucket connects to the bucket of a backup directory. cluster is the source's id. had is the directory's last id if it
// references segments, or else "".
type OpenBucket func(ctx context.Context, cluster, had string) (Bucket, error)

// Bucket is the result of an OpenBucket.
type Bucket struct {
	ID  string // of the backup directory in the bucket
	Put store.PutSegment
	// AsOf and Access are those of the last upload's Result. Earlier releases do not store Access.
	AsOf        time.Time
	Access      []string
	AccessKnown bool
}

// openTiering connects to the bucket, if there is one. It rejects a backup whose records are in another.
func (r *run) openTiering(ctx context.Context, d *directory) (err error) {
	var bucket Bucket
	var had string
	if r.s.HasRemote() {
		had = r.record.Bucket
	}
	if r.Bucket != nil {
		bucket, err = r.Bucket(ctx, r.record.Cluster, had)
		if err != nil {
			return err
		}
		r.put = bucket.Put
		if err := r.inheritAccess(bucket); err != nil {
			return err
		}
	}
	if had != "" && bucket.ID != had {
		return d.reject("directory references records in the bucket of its earlier backups; specify that bucket, or another directory")
	}
	r.record.Bucket = bucket.ID
	if r.Bucket != nil && r.record.NextPartition == 1 {
		r.inherited, err = r.Numbering(ctx)
		r.record.NextPartition = max(r.inherited.Next, 1)
	}
	return err
}

// tierIfDue follows the copy of n bytes for a job. It bounds the tiered records on disk over all partitions. Only the
// first iteration is long, and only there is no other goroutine using the partitions in r.copied.
func (r *run) tierIfDue(ctx context.Context, j *job, n int64) error {
	if b := j.bounds(); r.put == nil || r.iteration > 0 || b.LocalStart <= b.LogStart {
		return nil
	}
	r.untiered += n
	if r.untiered < tierEveryBytes {
		return nil
	}
	r.untiered = 0
	if err := r.copier.Flush(); err != nil {
		return err
	}
	return r.tier(ctx, j)
}

// tier moves the source's tiered records to the bucket, and frees their space. It covers the partitions that are copied,
// and that of current, which may be nil. The Copier must be flushed.
func (r *run) tier(ctx context.Context, current *job) error {
	total := int64(0)
	for _, t := range r.record.Topics {
		for _, id := range t.PartitionIDs {
			var b Bounds
			if current != nil && current.id == id {
				b = *current.bounds()
			} else if c := r.copied[id]; c != nil {
				b = c.Bounds
			}
			if r.put == nil || b.LocalStart <= b.LogStart {
				continue
			}
			moved, err := r.s.TierCopied(ctx, id, store.TierOptions{Below: b.LocalStart, Put: r.put})
			if err != nil {
				return err
			}
			total += moved
		}
	}
	if total == 0 {
		return nil
	}
	return r.reclaim(ctx)
}

// reclaim is Store.Reclaim for a run that continues to copy. Reclaim opens the partitions whose batches it moves, and
// their cached state must not outlive it: a later Tier or Reclaim would write it over the state that the Copier has stored.
func (r *run) reclaim(ctx context.Context) error {
	r.reclaiming.Lock()
	defer r.reclaiming.Unlock()
	if err := r.s.Reclaim(ctx); err != nil {
		return err
	}
	for _, t := range r.record.Topics {
		for _, id := range t.PartitionIDs {
			p, err := r.s.Partition(id)
			if err == nil {
				r.s.Forget(p)
			} else if !errors.Is(err, storetype.ErrCorrupt) { // resume copies such a partition again
				return err
			}
		}
	}
	return nil
}

// describeSegments returns Result.Needs and Result.Numbering.
func (r *run) describeSegments() (segments.Needs, segments.Numbering) {
	var used []base.PartitionID
	floors, n := make(segments.Floors), segments.Numbering{Topics: make(map[string][]base.PartitionID), Next: r.record.NextPartition}
	for _, t := range r.record.Topics {
		n.Topics[hex.EncodeToString(t.ID[:])], used = t.PartitionIDs, append(used, t.PartitionIDs...)
		for _, id := range t.PartitionIDs {
			if start := r.copied[id].LogStart; start > 0 {
				floors[id] = start
			}
		}
	}
	return segments.Needs{Floors: floors, Deleted: segments.Unused(used, n.Next)}, n
}
