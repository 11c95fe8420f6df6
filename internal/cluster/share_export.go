package cluster

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/replication"
)

// ExportShares implements engine.Queues.
func (c *Node) ExportShares(ctx context.Context, req share.ExportRequest) (none share.ExportResponse, err error) {
	if len(req.Pin) > 0 && !c.usesQueues() {
		// One barrier for the metadata replaces those of the shards. If it fails, they still give the result.
		if c.catchUp(ctx) == nil && !c.usesQueues() {
			req.Pin = nil
		}
	}
	var ids []base.PartitionID
	replicas, shards := make(map[*Partition]*store.Partition), make(map[base.ShardID]routing.Leadership)
	for _, pin := range req.Pin {
		t := c.topicByID(pin.ID)
		for _, number := range pin.Partitions {
			if t == nil || t.partition(number) == nil { // or this node lags
				return none, fmt.Errorf("node %d: %w", c.self, engine.ErrTopicDeleted)
			}
			p := t.partition(number)
			ids, replicas[p], shards[p.shard] = append(ids, p.id), p.here(), c.leaderOf(p)
		}
	}
	var barriers errgroup.Group
	for shard := range shards {
		barriers.Go(func() error { return c.barrier(ctx, shard) })
	}
	if err := barriers.Wait(); err != nil {
		return none, err
	}
	resp, err := share.Export(c.store, req, ids)
	if err != nil {
		return none, err
	}
	for p, r := range replicas {
		// The keys of a replica that was being removed or replaced may be missing.
		if r == nil || p.here() != r || r.Importing() || c.leaderOf(p) != shards[p.shard] {
			return none, errors.Join(c.notLeader(p.shard), c.store.UnpinShares(resp.Snapshot))
		}
	}
	resp.Enabled = resp.Enabled || c.usesQueues()
	return resp, nil
}

func (c *Node) serveExport(ctx context.Context, req share.ExportRequest) (share.ExportResponse, error) {
	resp, err := c.ExportShares(ctx, req)
	if err != nil && !errors.Is(err, store.ErrCorrupt) {
		err = &replication.CallError{Code: callRetry, Message: err.Error()}
	}
	return resp, err
}

// exportFrom makes one attempt to have a node serve a request. Node 0 stands for no leader.
func (c *Node) exportFrom(ctx context.Context, node int32, req share.ExportRequest) (share.ExportResponse, error) {
	switch id := base.NodeID(node); id {
	case 0:
		return share.ExportResponse{}, errors.New("a partition has no leader")
	case c.self:
		return c.ExportShares(ctx, req)
	default:
		return askJSON[share.ExportResponse](ctx, c.transport, c.raftAddr(id), callExport, req)
	}
}

// isTransientExportError reports whether another attempt of exportFrom, or another leader, may succeed.
func isTransientExportError(err error) bool {
	if remote, ok := errors.AsType[*replication.RemoteError](err); ok {
		return remote.Code == callRetry
	}
	return isTransient(err) && !isPermanentRejection(err) && !errors.Is(err, store.ErrCorrupt)
}
