package controller

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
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
func (ctl *Controller) replaceDead(ctx context.Context, img *raftmeta.Image, l *livenessState, dead []base.NodeID, now time.Time) error {
	cmd, moves, err := raftmeta.PlanReplaceDead(img, dead)
	if cmd != nil && now.Before(l.nextSpaceCheck) {
		return nil
	}
	if cmd != nil {
		if err = ctl.checkSpace(ctx, img, moves); err != nil {
			l.nextSpaceCheck = now.Add(min(spaceCheckRetry, ctl.core.Config.ReplaceAfter))
		}
	}
	ctl.core.ReportBlocked("cannot rebuild the replicas of a dead node", err)
	if cmd == nil || err != nil {
		return nil
	}
	raise, err := raftmeta.PlanVersion(img, raftmeta.MetadataV3)
	switch {
	case err != nil:
		ctl.core.ReportBlocked("cannot rebuild the replicas of a dead node", err)
		return nil
	case raise != nil:
		return ctl.proposeOnce(ctx, l.term, raise) // cmd is proposed in the next iteration
	}
	if err := ctl.proposeOnce(ctx, l.term, cmd); err != nil {
		return err
	}
	ctl.core.Logger.Warn("rebuilding the replicas of a dead node on other nodes", "peer", cmd.Node, "shards", len(moves))
	return nil
}

// proposeOnce proposes cmd and ignores a Stale result, because the next iteration plans again.
func (ctl *Controller) proposeOnce(ctx context.Context, term uint64, cmd raftmeta.Command) error {
	err := ctl.propose(ctx, term, cmd)
	if errors.Is(err, raftmeta.Stale) {
		return nil
	}
	return err
}

// checkSpace verifies that the live nodes have disk space for the replicas that moves would add.
func (ctl *Controller) checkSpace(ctx context.Context, img *raftmeta.Image, moves []*raftmeta.MoveShard) error {
	var req spaceRequest
	for _, m := range moves {
		req.Shards = append(req.Shards, m.Shard)
	}
	reports, err := ctl.surveyor.askSpace(ctx, img, req)
	if err != nil {
		return err
	}
	return fits(img, moves, reports)
}

// fits returns an error if a node lacks the space for the replicas that moves would add to it.
func fits(img *raftmeta.Image, moves []*raftmeta.MoveShard, rooms map[base.NodeID]raftmeta.UsageReport) error {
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
