package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// StopReconciling stops this node from transferring the shard back to its preferred leader.
func (p *Partition) StopReconciling() {
	if sh := p.c.shards.get(p.shard); sh != nil {
		sh.stopReconciling()
	}
}

func (s *shard) stopReconciling() {
	s.cancel()
	<-s.done
}

// TransferLeadership transfers the partition's shard from this node to another.
func (p *Partition) TransferLeadership(ctx context.Context, to base.NodeID) error {
	r, ok := p.c.machine.Image().Shard(p.shard).On(to)
	if !ok {
		return fmt.Errorf("node %d has no replica of shard %d", to, p.shard)
	}
	return p.c.shards.get(p.shard).raft.Transfer(ctx, r.ID, nil)
}

// DeferredBytes returns the size of the shard's deleted data that is still on this node's disk.
func (p *Partition) DeferredBytes() (int64, error) { return p.c.store.DeferredBytes(p.shard) }

// ReleaseLog truncates the Raft log of the partition's shard on this node, even if a replica needs it.
func (p *Partition) ReleaseLog(ctx context.Context) error {
	raft := p.c.shards.get(p.shard).raft
	return errors.Join(raft.CompactLog(ctx), raft.ReleaseLog(ctx, true))
}

// LastBatch returns the header of the last batch in this node's replica.
func (p *Partition) LastBatch() (recordbatch.Header, error) {
	var f store.Fetch
	if err := p.here().Read(&f, p.HighWatermark()-1, 1); err != nil {
		return recordbatch.Header{}, err
	}
	return recordbatch.ParseHeader(f.Batches[0])
}
