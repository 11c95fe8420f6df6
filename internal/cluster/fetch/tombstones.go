package fetch

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// tombstonesRequest asks a node for store.Partition.TombstonesFrom and CompactedTo of its replicas, which compact
// independently of the others.
type tombstonesRequest struct {
	Partitions []base.PartitionID `json:"partitions"`
}

// tombstonesReply omits the partitions of which the node has no readable replica.
type tombstonesReply struct {
	From        map[base.PartitionID]base.Offset `json:"from"`
	CompactedTo map[base.PartitionID]base.Offset `json:"compacted_to"` // a node of 0.7.0 omits it
}

// askTombstones returns the offsets for the compacted partitions whose batches do not reach the end without a gap.
// Watchers and groups need them to know that they have missed no deletion. A group that starts fresh needs them with its
// first batches, even if the gap comes later.
func (x *Fetcher) askTombstones(f *flight, got []peer.Fetched) (tombstonesReply, error) {
	var req tombstonesRequest
	for p, i := range f.index {
		if p.Topic.Rules().Compacts && mayHaveGap(&got[i], f.parts[i].Offset) {
			req.Partitions = append(req.Partitions, p.ID())
		}
	}
	if len(req.Partitions) == 0 {
		return tombstonesReply{}, nil
	}
	return rpc.Ask[tombstonesReply](x.core.Ctx, x.core.Transport, x.core.RaftAddr(f.node), rpc.KindTombstones, req)
}

// mayHaveGap reports whether the batches of a fetch have a gap, or may be followed by a gap.
func mayHaveGap(got *peer.Fetched, from base.Offset) bool {
	if len(got.Batches) == 0 {
		return false
	}
	last, err := recordbatch.ParseHeader(got.Batches[len(got.Batches)-1])
	reachesEnd := err == nil && last.NextOffset() >= got.HighWatermark
	return !reachesEnd || engine.HasGap(&storetype.Fetch{Batches: got.Batches}, from)
}

func (x *Fetcher) serveTombstones(_ context.Context, req tombstonesRequest) (tombstonesReply, error) {
	reply := tombstonesReply{From: make(map[base.PartitionID]base.Offset), CompactedTo: make(map[base.PartitionID]base.Offset)}
	for _, id := range req.Partitions {
		if p, err := x.core.Store.Replicated(id); err == nil {
			reply.From[id] = p.TombstonesFrom()
			reply.CompactedTo[id] = p.CompactedTo()
		}
	}
	return reply, nil
}
