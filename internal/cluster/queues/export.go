package queues

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
)

// ExportShares implements engine.Queues.
func (q *Router) ExportShares(ctx context.Context, req sharetype.ExportRequest) (none sharetype.ExportResponse, err error) {
	if len(req.Pin) > 0 && !q.core.HasVersion(core.QueuesVersion) {
		// One barrier for the metadata replaces those of the shards. If it fails, they still give the result.
		if q.core.CatchUp(ctx) == nil && !q.core.HasVersion(core.QueuesVersion) {
			req.Pin = nil
		}
	}
	var ids []base.PartitionID
	replicas, shards := make(map[*core.Partition]*store.Partition), make(map[base.ShardID]routing.Leadership)
	for _, pin := range req.Pin {
		t := q.core.TopicByID(pin.ID)
		for _, number := range pin.Partitions {
			if t == nil || t.Partition(number) == nil { // or this node lags
				return none, fmt.Errorf("node %d: %w", q.core.Self, engine.ErrTopicDeleted)
			}
			p := t.Partition(number)
			ids, replicas[p], shards[p.Shard] = append(ids, p.ID()), p.Here(), p.Leader()
		}
	}
	var barriers errgroup.Group
	for shard := range shards {
		barriers.Go(func() error { return q.core.Barrier(ctx, shard) })
	}
	if err := barriers.Wait(); err != nil {
		return none, err
	}
	resp, err := share.Export(q.core.Store, req, ids)
	if err != nil {
		return none, err
	}
	for p, r := range replicas {
		// The keys of a replica that was being removed or replaced may be missing.
		if r == nil || p.Here() != r || r.Importing() || p.Leader() != shards[p.Shard] {
			return none, errors.Join(q.core.NotLeader(p.Shard), q.core.Store.UnpinShares(resp.Snapshot))
		}
	}
	resp.Enabled = resp.Enabled || q.core.HasVersion(core.QueuesVersion)
	return resp, nil
}
