package checkpoint

import (
	"context"
	"errors"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/kafka"
)

// partitionBounds is a partition with its leader's log start offset and high watermark.
type partitionBounds struct {
	*core.Partition
	low, end base.Offset
	gone     bool // the topic was deleted
}

// allBounds fetches the bounds of partitions from their leaders, batched by node. It retries
// transient errors until ctx ends.
func (cp *Checkpointer) allBounds(ctx context.Context, all []*partitionBounds) error {
	ctx, cancel := cp.core.RequestContext(ctx)
	defer cancel()
	var err error
	for range cp.core.Attempts(ctx) {
		if all, err = cp.boundsOnce(ctx, all); len(all) == 0 {
			return nil
		}
		if cp.core.Changing.Err() != nil {
			return engine.ErrClosed
		}
		if ctx.Err() == nil && !engine.IsRetriable(err) && !core.IsInterruption(err) && !errors.Is(err, kafka.ErrNotLeader) {
			return engine.WithTopic(all[0].Topic.Name, err)
		}
	}
	return all[0].NoResponseError(context.Cause(ctx), err)
}

// boundsOnce makes one attempt. It returns the partitions that failed, and the first error.
func (cp *Checkpointer) boundsOnce(ctx context.Context, all []*partitionBounds) (left []*partitionBounds, err error) {
	by := make(map[routing.Leadership][]*partitionBounds)
	nodes := make(map[base.NodeID][]routing.Leadership)
	for _, p := range all {
		at := p.Leader()
		if by[at] == nil {
			nodes[at.Node] = append(nodes[at.Node], at)
		}
		by[at] = append(by[at], p)
	}
	var mu sync.Mutex
	failed := func(failed []*partitionBounds, why error) {
		if why == nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, p := range failed {
			if p.gone = p.Topic.Deleted(); p.gone {
				continue
			}
			if left = append(left, p); err == nil {
				err = why
			}
		}
	}
	var asked sync.WaitGroup
	for node, led := range nodes {
		switch node {
		case 0:
			for _, at := range led {
				failed(by[at], cp.core.NotLeader(at.Shard))
			}
		case cp.core.Self:
			for _, at := range led {
				asked.Go(func() { failed(by[at], cp.localBounds(ctx, at.Shard, by[at])) })
			}
		default:
			asked.Go(func() {
				var there []*partitionBounds
				attempt, gone := context.WithCancel(ctx)
				defer gone()
				for _, at := range led {
					there = append(there, by[at]...)
					defer cp.core.Leaders.OnLeaderChange(at, gone)()
				}
				errs, err := cp.remoteBounds(attempt, node, there)
				for i, p := range there {
					if err != nil {
						errs[i] = err
					}
					cp.core.NoteLeaderError(p.Leader(), errs[i])
					failed(there[i:i+1], errs[i])
				}
			})
		}
	}
	asked.Wait()
	return left, err
}

// localBounds reads the bounds of partitions in a shard that this node leads.
func (cp *Checkpointer) localBounds(ctx context.Context, shard base.ShardID, all []*partitionBounds) error {
	if err := cp.core.Barrier(ctx, shard); err != nil {
		return err
	}
	for _, p := range all {
		r := p.Here()
		if r == nil {
			return cp.core.NotLeader(shard)
		}
		p.low, p.end = r.LogStart(), r.HighWatermark()
	}
	return nil
}

// remoteBounds fetches bounds from another node. It returns one error per partition.
func (cp *Checkpointer) remoteBounds(ctx context.Context, node base.NodeID, all []*partitionBounds) ([]error, error) {
	errs, parts := make([]error, len(all)), make([]peer.ListOffsetsPartition, len(all))
	for _, what := range []int64{peer.OffsetEarliest, peer.OffsetLatest} { // this order keeps end >= start
		for i, p := range all {
			parts[i] = peer.ListOffsetsPartition{PartitionRef: p.Ref(), Timestamp: what, LeaderEpoch: -1}
		}
		got, err := cp.core.Peers.ListOffsets(ctx, node, parts)
		if err != nil {
			return errs, err
		}
		for i, p := range all {
			if got[i].Err != nil {
				errs[i] = got[i].Err
			} else if what == peer.OffsetEarliest {
				p.low = got[i].Offset
			} else {
				p.end = got[i].Offset
			}
		}
	}
	return errs, nil
}
