package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// spaceCheckRetry is the longest wait before a failed free space check is repeated.
	spaceCheckRetry = time.Minute
	// steadyMax caps how long a returning node must stay up before it gets replicas to replace
	// those moved off it. Without that wait, a flapping node would cause a copy on every return.
	steadyMax = 5 * time.Minute
)

// replaceDead rebuilds on other nodes the replicas of a node that has been silent for ReplaceAfter.
func (ctl *controller) replaceDead(ctx context.Context, img *raftmeta.Image, l *livenessState, dead []base.NodeID, now time.Time) error {
	cmd, moves, err := raftmeta.PlanReplaceDead(img, dead)
	if cmd != nil && now.Before(l.nextSpaceCheck) {
		return nil
	}
	if cmd != nil {
		if err = ctl.checkSpace(ctx, img, moves); err != nil {
			l.nextSpaceCheck = now.Add(min(spaceCheckRetry, ctl.c.cfg.ReplaceAfter))
		}
	}
	ctl.c.reportBlocked("cannot rebuild the replicas of a dead node", err)
	if cmd == nil || err != nil {
		return nil
	}
	raise, err := raftmeta.PlanVersion(img, raftmeta.MetadataV3)
	switch {
	case err != nil:
		ctl.c.reportBlocked("cannot rebuild the replicas of a dead node", err)
		return nil
	case raise != nil:
		return ctl.proposeOnce(ctx, raise) // cmd is proposed in the next round
	}
	if err := ctl.proposeOnce(ctx, cmd); err != nil {
		return err
	}
	ctl.c.logger.Warn("rebuilding the replicas of a dead node on other nodes", "peer", cmd.Node, "shards", len(moves))
	return nil
}

// proposeOnce proposes cmd and ignores a Stale result, because the next round plans again.
func (ctl *controller) proposeOnce(ctx context.Context, cmd raftmeta.Command) error {
	res, _, err := ctl.c.propose(ctx, cmd)
	if err == nil {
		err = res.Err()
	}
	if errors.Is(err, raftmeta.Stale) {
		return nil
	}
	return err
}

// spaceRequest asks a node for its free space and the sizes of its replicas of Shards.
type spaceRequest struct {
	Shards []base.ShardID `json:"shards"`
}

type spaceReply struct {
	Free  int64                  `json:"free"` // -1 if unknown
	Bytes map[base.ShardID]int64 `json:"bytes"`
}

func (c *Node) serveSpace(_ context.Context, req spaceRequest) (spaceReply, error) {
	reply := spaceReply{Free: c.node.Room(), Bytes: make(map[base.ShardID]int64)}
	for _, id := range req.Shards {
		if c.shards.get(id) == nil {
			continue
		}
		n, err := c.shardBytes(id)
		if err != nil {
			return reply, err
		}
		reply.Bytes[id] = n
	}
	return reply, nil
}

// shardBytes returns the size of a shard's batches on this node.
func (c *Node) shardBytes(id base.ShardID) (bytes int64, err error) {
	partitions, err := c.store.ShardPartitions(id)
	if err != nil {
		return 0, err
	}
	for _, id := range partitions {
		p, err := c.store.Replicated(id)
		if errors.Is(err, store.ErrUnknownPartition) {
			continue // dropped concurrently
		}
		if err != nil {
			return 0, err
		}
		bytes += p.SizeBytes()
	}
	return bytes, nil
}

// checkSpace verifies that the live nodes have disk space for the replicas that moves would add.
func (ctl *controller) checkSpace(ctx context.Context, img *raftmeta.Image, moves []*raftmeta.MoveShard) error {
	var req spaceRequest
	for _, m := range moves {
		req.Shards = append(req.Shards, m.Shard)
	}
	var live []*raftmeta.Broker
	for b := range img.Brokers() {
		if b.Live() {
			live = append(live, b)
		}
	}
	replies := make([]spaceReply, len(live))
	var all errgroup.Group
	for i, b := range live {
		all.Go(func() (err error) {
			if b.ID == ctl.c.self {
				replies[i], err = ctl.c.serveSpace(ctx, req)
			} else {
				replies[i], err = callJSON[spaceReply](ctx, ctl.c.transport, b.RaftAddr, callSpace, req)
			}
			if err != nil {
				return fmt.Errorf("node %d did not report its free space: %w", b.ID, err)
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	by := make(map[base.NodeID]spaceReply)
	for i, b := range live {
		by[b.ID] = replies[i]
	}
	return fits(img, moves, by)
}

// fits returns an error if a node lacks the space for the replicas that moves would add to it.
func fits(img *raftmeta.Image, moves []*raftmeta.MoveShard, rooms map[base.NodeID]spaceReply) error {
	sizes := make(map[base.ShardID]int64)
	for _, r := range rooms {
		for id, n := range r.Bytes {
			sizes[id] = max(sizes[id], n)
		}
	}
	come := make(map[base.NodeID]int64)
	for _, m := range moves {
		s := img.Shard(m.Shard)
		for _, n := range m.Voters {
			if _, has := s.On(n); !has {
				come[n] += sizes[m.Shard]
			}
		}
	}
	for b := range img.Brokers() {
		if r, known := rooms[b.ID]; known && r.Free >= 0 && come[b.ID] > r.Free {
			return fmt.Errorf("node %d would receive %d bytes but has %d free: add a node or a larger disk", b.ID, come[b.ID], r.Free)
		}
	}
	return nil
}
