package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// quorumCheckTimeout bounds checkQuorum. It is longer than an election.
const quorumCheckTimeout = 3 * time.Second

// checkQuorum returns engine.ErrNoQuorum unless a ReadIndex on the metadata shard succeeds.
func (c *Node) checkQuorum(ctx context.Context) error {
	if !c.noQuorum.Load() {
		check, cancel := context.WithTimeout(ctx, quorumCheckTimeout)
		defer cancel()
		defer context.AfterFunc(c.changing, cancel)()
		if c.metaShard().ReadIndex(check) == nil {
			return nil
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.orClosed(fmt.Errorf("%w: node %d cannot reach a majority of the metadata voters, or its own disk is stalled", engine.ErrNoQuorum, c.self))
}

// currentLeader is like leading, but returns no leader for a shard that is offline, or where the node's
// knowledge may be stale. Leaders of shards without a local replica are learned from heartbeat
// responses, and a metadata observer never times out its leader; without a quorum nothing corrects either.
func (c *Node) currentLeader(shard base.ShardID) routing.Leadership {
	at := c.ifOnline(c.machine.Image(), c.leading(shard))
	if c.noQuorum.Load() && (shard == raftmeta.MetadataShard || c.shards.get(shard) == nil) {
		at.Node = 0
	}
	return at
}
