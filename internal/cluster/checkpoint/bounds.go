package checkpoint

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
)

// boundsByPartition receives the log start offsets and high watermarks of partitions.
type boundsByPartition map[*core.Partition]*backup.Bounds

// fetchBounds fills in the bounds of partitions from their leaders. It leaves those of deleted topics unchanged.
func (cp *Checkpointer) fetchBounds(ctx context.Context, into boundsByPartition) error {
	partitions := slices.Collect(maps.Keys(into))
	_, err := cp.core.ReachLeaders(ctx, core.Request{}, partitions, func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
		if node == cp.core.Self {
			return cp.localBounds(ctx, led, into), nil
		}
		return cp.remoteBounds(ctx, node, led, into)
	})
	return err
}

// listOffsets asks another node for the offset of a timestamp in each partition.
func (cp *Checkpointer) listOffsets(ctx context.Context, node base.NodeID, led []*core.Partition, timestamp int64) ([]peer.ListedOffset, error) {
	parts := make([]peer.ListOffsetsPartition, len(led))
	for i, p := range led {
		parts[i] = peer.ListOffsetsPartition{PartitionRef: p.Ref(), Timestamp: timestamp, LeaderEpoch: -1}
		parts[i].Deletions = timestamp == peer.OffsetEarliest
	}
	return cp.core.Peers.ListOffsets(ctx, node, parts)
}

// localBounds reads the bounds of partitions that this node leads. It returns one error per partition.
func (cp *Checkpointer) localBounds(ctx context.Context, led []*core.Partition, into boundsByPartition) []error {
	var shards []base.ShardID // the partitions of a shard share one barrier
	for _, p := range led {
		if !slices.Contains(shards, p.Shard) {
			shards = append(shards, p.Shard)
		}
	}
	barriers := make([]error, len(shards))
	fanout.Each(len(shards), func(i int) { barriers[i] = cp.core.Barrier(ctx, shards[i]) })
	errs := make([]error, len(led))
	for i, p := range led {
		errs[i] = barriers[slices.Index(shards, p.Shard)]
		if r := p.Here(); r == nil {
			errs[i] = cp.core.NotLeader(p.Shard)
		} else if errs[i] == nil {
			*into[p] = backup.Bounds{LogStart: r.LogStart(), End: r.HighWatermark(), Bytes: p.SizeBytes()}
			into[p].SetRecordsFrom(r.RecordsFrom())
		}
	}
	return errs
}

// remoteBounds fetches bounds from another node. It returns one error per partition, or one for all.
func (cp *Checkpointer) remoteBounds(ctx context.Context, node base.NodeID, led []*core.Partition, into boundsByPartition) ([]error, error) {
	// In the other order, a trim between the two requests could put the start after the end.
	starts, err := cp.listOffsets(ctx, node, led, peer.OffsetEarliest)
	if err != nil {
		return nil, err
	}
	ends, err := cp.listOffsets(ctx, node, led, peer.OffsetLatest)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(led))
	for i, p := range led {
		errs[i] = cmp.Or(ends[i].Err, starts[i].Err)
		if errs[i] == nil {
			*into[p] = backup.Bounds{LogStart: starts[i].Offset, End: ends[i].Offset, Bytes: p.SizeBytes()}
			if d := starts[i].Deletions; d != nil {
				into[p].SetRecordsFrom(base.Offset(d.RecordsFrom))
			}
		}
	}
	return errs, nil
}
