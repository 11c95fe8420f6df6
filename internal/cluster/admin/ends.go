package admin

import (
	"cmp"
	"context"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/engine"
)

// Ends implements engine.Topics. It makes one request to each leader, and meanwhile checks for new partitions.
func (ta *Topics) Ends(ctx context.Context, topic engine.TopicID) ([]base.Offset, error) {
	t := ta.core.TopicByID(topic)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	var refreshing sync.WaitGroup
	var stale error
	parts := t.Partitions()
	refreshing.Go(func() { stale = ta.core.AwaitMetadata(ctx) })
	ends := make([]base.Offset, len(parts))
	_, err := ta.core.ReachLeaders(ctx, core.Request{}, parts, func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
		return ta.endsAt(ctx, node, led, ends)
	})
	refreshing.Wait()
	if err = cmp.Or(err, stale); err == nil && (t.Deleted() || len(t.Partitions()) > len(parts)) {
		return ta.Ends(ctx, topic)
	}
	return ends, err
}

// endsAt sets the ends of the partitions that a node leads.
func (ta *Topics) endsAt(ctx context.Context, node base.NodeID, led []*core.Partition, ends []base.Offset) ([]error, error) {
	errs := make([]error, len(led))
	if node == ta.core.Self {
		fanout.Each(len(led), func(i int) { _, ends[led[i].Number], errs[i] = led[i].LeaderBounds(ctx) })
		return errs, nil
	}
	asked := make([]peer.ListOffsetsPartition, len(led))
	for i, p := range led {
		asked[i] = peer.ListOffsetsPartition{PartitionRef: p.Ref(), Timestamp: peer.OffsetLatest, LeaderEpoch: -1}
	}
	listed, err := ta.core.Peers.ListOffsets(ctx, node, asked)
	if err != nil {
		return nil, err
	}
	for i, l := range listed {
		ends[led[i].Number], errs[i] = l.Offset, l.Err
	}
	return errs, nil
}
