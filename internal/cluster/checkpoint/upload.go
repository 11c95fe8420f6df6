package checkpoint

import (
	"context"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
)

// Read calls use with a Source for one backup to a bucket. The context of use ends when the node closes.
func (cp *Checkpointer) Read(ctx context.Context, use func(context.Context, backup.Source) error) error {
	return cp.withSource(ctx, func(ctx context.Context, src source) error { return use(ctx, tieredSource{src}) })
}

// tieredSource also reports Bounds.LocalStart, so that tiered records take no space in the staging directory.
type tieredSource struct{ source }

// Contents implements backup.Source.
func (s tieredSource) Contents(ctx context.Context) (*backup.Contents, error) {
	all, err := s.source.Contents(ctx)
	if err != nil {
		return nil, err
	}
	into := make(boundsByPartition)
	for _, t := range all.Topics {
		for i := range t.Partitions {
			if p, err := s.partition(t, int32(i)); err == nil && t.Tiered() {
				into[p] = &t.Partitions[i]
			}
		}
	}
	partitions := slices.Collect(maps.Keys(into))
	_, err = s.core.ReachLeaders(ctx, core.Request{}, partitions, func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
		return s.checkpointer.localStarts(ctx, node, led, into)
	})
	return all, err
}

// localStarts fills in the LocalStart of the partitions that a node leads. It returns one error per partition, or one for all.
func (cp *Checkpointer) localStarts(ctx context.Context, node base.NodeID, led []*core.Partition, into boundsByPartition) ([]error, error) {
	errs := make([]error, len(led))
	if node != cp.core.Self {
		starts, err := cp.listOffsets(ctx, node, led, peer.OffsetEarliestLocal)
		for i, start := range starts {
			into[led[i]].LocalStart, errs[i] = start.Offset, start.Err
		}
		return errs, err
	}
	for i, p := range led {
		if r := p.Here(); r != nil {
			into[p].LocalStart, errs[i] = r.LocalStart()
		} else {
			errs[i] = cp.core.NotLeader(p.Shard)
		}
	}
	return errs, nil
}
