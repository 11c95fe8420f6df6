package replicas

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/leadership"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Package leadership says to whom a leadership should move. This file has the occasions, and the one function that transfers.

// transfer hands a shard that this node leads to the first of the candidates that is ready. It returns nil if one has taken over.
func (mgr *Manager) transfer(ctx context.Context, raft *multiraft.Shard, candidates ...raftmeta.Replica) error {
	err := multiraft.ErrNotReady
	for _, to := range candidates {
		// A transfer blocks the shard's writes until it succeeds or times out. So the candidate is asked first.
		err = mgr.checkReady(ctx, raft, to)
		if err == nil {
			err = raft.Transfer(ctx, to.ID, mgr.hasAppliedAll(raft.ID(), to))
		}
		if err == nil || !raft.IsLeader() {
			break
		}
	}
	return err
}

// checkReady returns an error that matches multiraft.ErrNotReady unless a replica could take over from this leader now.
func (mgr *Manager) checkReady(ctx context.Context, raft *multiraft.Shard, to raftmeta.Replica) error {
	ctx, cancel := context.WithTimeout(ctx, mgr.pollTimeout())
	defer cancel()
	reply, near, err := mgr.progressOf(ctx, raft.ID(), to)
	leader, term, _ := raft.Leader()
	switch {
	case err != nil:
	case !near:
		err = errors.New("its replica lags")
	case reply.Corrupt:
		err = errCorrupt
	case raft.ID() == raftmeta.MetadataShard: // which has no clients, and does not report its leader
	case !reply.Serves:
		err = errors.New("it does not serve clients yet")
	case reply.Leader != leader || reply.Term != term:
		// The replica has only just started. It would ignore the transfer, and the shard would have no leader until that times out.
		err = errors.New("its replica does not follow this leader yet")
	}
	if err != nil {
		return fmt.Errorf("%w: node %d: %w", multiraft.ErrNotReady, to.Node, err)
	}
	return nil
}

// hasAppliedAll returns the check that Raft polls once it has stopped accepting proposals for a transfer.
func (mgr *Manager) hasAppliedAll(id base.ShardID, r raftmeta.Replica) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, mgr.pollTimeout())
		defer cancel()
		own, err := mgr.core.Applied(id)
		if err != nil {
			return false, err
		}
		reply, _, err := mgr.progressOf(ctx, id, r)
		return err == nil && reply.Applied >= own, err
	}
}

// StepAside transfers the leadership of a shard if another voter is fitter than this node. An error means that a transfer is
// due, and worth another attempt.
func (mgr *Manager) StepAside(ctx context.Context, raft *multiraft.Shard) (left bool, err error) {
	fitter := leadership.Fitter(mgr.core.Machine.Image(), mgr.core.Eligibility.Table(), raft.ID(), mgr.core.Self)
	if len(fitter) == 0 {
		return false, nil
	}
	err = mgr.transfer(ctx, raft, fitter...)
	return err == nil, err
}

// preferredLeaderDelay is how long the preferred replica must be ready before leadership is transferred back to it. A node that
// has just restarted is still busy for a moment.
const preferredLeaderDelay = 2 * time.Second

// restorePreferredLeader hands the shard back to the voter that should lead it when all are fit. again asks for another
// call soon.
func (s *managedShard) restorePreferredLeader(ctx context.Context, img *raftmeta.Image) (again bool, err error) {
	to, ok := leadership.Reclaimer(img, s.core.Eligibility.Table(), s.ID, s.core.Self)
	if !ok {
		s.transferTarget = 0
		return false, nil
	}
	if err := s.manager.checkReady(ctx, s.Raft.Shard, to); err != nil {
		return true, err
	}
	now := s.core.Clock.Now()
	if s.transferTarget != to.ID {
		s.transferTarget, s.targetReadySince = to.ID, now
	}
	if now.Sub(s.targetReadySince) < preferredLeaderDelay {
		return true, nil
	}
	s.transferTarget = 0 // whatever the outcome, the next transfer waits again
	return true, s.manager.transfer(ctx, s.Raft.Shard, to)
}

// handOverTimeout bounds how long a closing node waits for its leadership transfers.
const handOverTimeout = 2 * time.Second

// Leave transfers this node's leaderships, so that its peers need not wait for an election timeout.
func (mgr *Manager) Leave() {
	ctx, cancel := context.WithTimeout(mgr.core.Ctx, handOverTimeout)
	defer cancel()
	if mgr.core.Epoch() == 0 {
		return
	}
	// Keep the current table. Once this node is fenced, a cluster of three has too few nodes left to call one of them sick.
	// A sick node may then reclaim the shards that prefer it, which costs little, because every commit waits for it anyway.
	table := mgr.core.Eligibility.Table()
	if err := mgr.health.AnnounceShutdown(ctx); err != nil {
		mgr.core.Logger.Debug("announcing shutdown to the controller failed", "err", err)
	}
	handOver := func(raft *multiraft.Shard) {
		if !raft.IsLeader() {
			return
		}
		successors := leadership.Successors(mgr.core.Machine.Image(), table, raft.ID(), mgr.core.Self)
		if err := mgr.transfer(ctx, raft, successors...); err != nil {
			// The shard has no other voter, or none is ready. Its followers will elect one when this node's connections close.
			mgr.core.Logger.Debug("leadership transfer failed", "shard", raft.ID(), "err", err)
			mgr.core.Leaders.Lost(mgr.core.Leaders.Get(raft.ID()))
		}
	}
	var transfers sync.WaitGroup
	for _, sh := range mgr.shards.All() {
		transfers.Go(func() { handOver(sh.Raft.Shard) })
	}
	transfers.Wait()
	if s := mgr.core.MetaShard(); s != nil {
		handOver(s.Shard)
	}
	// Wait until this node names the successors, so that it redirects its remaining clients.
	for {
		changed := mgr.core.Leaders.Next()
		if len(mgr.core.Leaders.Led(mgr.core.Self)) == 0 {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
