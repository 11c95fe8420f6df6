package cleanup

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
)

// Trim advances the log start offset through the leader. The removed data is counted on the local
// replica.
func (cl *Cleaner) Trim(ctx context.Context, p *core.Partition, to base.Offset) (storetype.TrimStats, error) {
	return cl.trim(ctx, p, to, true)
}

// Expire implements engine.Maintenance. Another leader would take the trim for DeleteRecords, and
// also finish the delayed jobs of queues.
func (cl *Cleaner) Expire(ctx context.Context, p engine.Partition, to base.Offset) (storetype.TrimStats, error) {
	return cl.trim(ctx, core.PartitionOf(p), to, !cl.core.HasVersion(core.QueuesVersion))
}

// trim is Trim. Without forward, it fails if another node leads.
func (cl *Cleaner) trim(ctx context.Context, p *core.Partition, to base.Offset, forward bool) (stats storetype.TrimStats, err error) {
	if local := p.Here(); local != nil {
		stats, err = local.StoredBelow(to)
		if err != nil {
			return storetype.TrimStats{}, err
		}
	}
	ctx, cancel := cl.core.RequestContext(ctx, core.Request{Timeout: core.MetadataTimeout})
	defer cancel()
	stats.From, _, err = p.Bounds(ctx)
	if err != nil {
		return storetype.TrimStats{}, err
	}
	moved := false
	err = p.ReachLeader(ctx, core.Request{}, func(ctx context.Context, at routing.Leadership) (err error) {
		switch {
		case at.Node == cl.core.Self:
			stats.To, err = cl.trimHere(ctx, p, to)
		case forward:
			stats.To, err = cl.core.Peers.DeleteRecords(ctx, at.Node, p.Ref(), to)
		default:
			moved = true
		}
		return err
	})
	if moved {
		return stats, &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "changed its leader during retention"}
	}
	if errors.Is(err, kerr.OffsetOutOfRange) {
		// Another node sends only Kafka's code, but the caller expects the valid range, as from a local leader.
		low, hw, boundsErr := p.LeaderBounds(ctx)
		if boundsErr != nil {
			return stats, errors.Join(err, boundsErr)
		}
		err = &storetype.OffsetOutOfRangeError{Partition: p.ID(), Offset: to, LogStart: low, HighWatermark: hw}
	}
	return stats, err
}

// trimStepEntries bounds the index entries that applying one trim command reads, which takes about 20 ms.
const trimStepEntries = 1 << 16

// trimHere proposes a new log start offset to a shard that this node leads.
func (cl *Cleaner) trimHere(ctx context.Context, p *core.Partition, to base.Offset) (base.Offset, error) {
	sh := cl.core.Shards.Get(p.Shard)
	if sh == nil {
		return 0, &multiraft.NotLeaderError{Shard: p.Shard}
	}
	propose := func(to base.Offset) (base.Offset, error) { return sh.Raft.Trim(ctx, p.ID(), to) }
	if local := p.Here(); local != nil {
		return local.TrimInSteps(to, trimStepEntries, propose)
	}
	return propose(to)
}
