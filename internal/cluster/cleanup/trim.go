package cleanup

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/replication"
)

// Trim advances the log start offset through the leader. The removed data is counted on the local
// replica.
func (cl *Cleaner) Trim(ctx context.Context, p *core.Partition, to base.Offset) (store.TrimStats, error) {
	return cl.trim(ctx, p, to, true)
}

// Expire implements engine.Maintenance. Another leader would take the trim for DeleteRecords, and
// also finish the delayed jobs of queues.
func (cl *Cleaner) Expire(ctx context.Context, p engine.Partition, to base.Offset) (store.TrimStats, error) {
	return cl.trim(ctx, core.PartitionOf(p), to, !cl.core.UsesQueues())
}

// trim is Trim. Without forward, it fails if another node leads.
func (cl *Cleaner) trim(ctx context.Context, p *core.Partition, to base.Offset, forward bool) (stats store.TrimStats, err error) {
	if local := p.Here(); local != nil {
		if stats, err = local.StoredBelow(to); err != nil {
			return store.TrimStats{}, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, core.MetadataTimeout)
	defer cancel()
	defer context.AfterFunc(cl.core.Host.Context(), cancel)() // Log.Close waits for this call
	if stats.From, _, err = p.Bounds(ctx); err != nil {
		return store.TrimStats{}, err
	}
	if stats.To, err = cl.trimAtLeader(ctx, p, to, forward); err != nil {
		return stats, cl.core.OrClosed(err)
	}
	return stats, nil
}

// trimAtLeader advances a partition's log start offset through its leader, and returns the new value.
func (cl *Cleaner) trimAtLeader(ctx context.Context, p *core.Partition, to base.Offset, forward bool) (base.Offset, error) {
	var err error
	for range cl.core.Attempts(ctx) {
		at, start := p.Leader(), base.Offset(0)
		switch at.Node {
		case 0:
			err = &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has no leader"}
		case cl.core.Self:
			start, err = cl.trimHere(ctx, p, to)
		default:
			if !forward {
				return 0, &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "changed its leader during retention"}
			}
			start, err = cl.core.Peers.DeleteRecords(ctx, at.Node, p.Ref(), to)
			if errors.Is(err, kerr.OffsetOutOfRange) {
				low, hw, berr := p.LeaderBounds(ctx)
				if berr != nil {
					return 0, errors.Join(err, berr)
				}
				return 0, &store.OffsetOutOfRangeError{Partition: p.ID(), Offset: to, LogStart: low, HighWatermark: hw}
			}
		}
		if err == nil || !replication.Retriable(err) && !engine.IsRetriable(err) {
			return start, err
		}
	}
	return 0, engine.Interrupted(context.Cause(ctx), err)
}

// trimStepEntries bounds the index entries that applying one trim command reads, which takes about 20 ms.
const trimStepEntries = 1 << 16

// trimHere proposes a new log start offset to a shard that this node leads.
func (cl *Cleaner) trimHere(ctx context.Context, p *core.Partition, to base.Offset) (base.Offset, error) {
	sh := cl.core.Shards.Get(p.Shard)
	if sh == nil {
		return 0, &replication.NotLeaderError{Shard: p.Shard}
	}
	propose := func(to base.Offset) (base.Offset, error) { return sh.Raft.Trim(ctx, p.ID(), to) }
	if local := p.Here(); local != nil {
		return local.TrimInSteps(to, trimStepEntries, propose)
	}
	return propose(to)
}
