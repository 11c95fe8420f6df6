package fetch

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// tombstonesRequest asks a node for store.Partition.TombstonesFrom of its replicas, which compact
// independently of the others.
type tombstonesRequest struct {
	Partitions []base.PartitionID `json:"partitions"`
}

// tombstonesReply omits the partitions of which the node has no readable replica.
type tombstonesReply struct {
	From map[base.PartitionID]base.Offset `json:"from"`
}

// askTombstones returns the offsets for the partitions in whose batches compaction has left a gap. Watchers
// and groups need them to know that they have missed no deletion.
func (x *Fetcher) askTombstones(f *flight, got []peer.Fetched) (map[base.PartitionID]base.Offset, error) {
	var req tombstonesRequest
	for p, i := range f.index {
		if p.Topic.Rules().Compacts && engine.HasGap(&storetype.Fetch{Batches: got[i].Batches}, f.parts[i].Offset) {
			req.Partitions = append(req.Partitions, p.ID())
		}
	}
	if len(req.Partitions) == 0 {
		return nil, nil
	}
	reply, err := rpc.Ask[tombstonesReply](x.core.Ctx, x.core.Transport, x.core.RaftAddr(f.node), rpc.KindTombstones, req)
	return reply.From, err
}

func (x *Fetcher) serveTombstones(_ context.Context, req tombstonesRequest) (tombstonesReply, error) {
	reply := tombstonesReply{From: make(map[base.PartitionID]base.Offset)}
	for _, id := range req.Partitions {
		if p, err := x.core.Store.Replicated(id); err == nil {
			reply.From[id] = p.TombstonesFrom()
		}
	}
	return reply, nil
}
