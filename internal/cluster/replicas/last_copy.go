package replicas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/raftmeta"
)

// hasIntactCopy reports whether a shard keeps all its records without the voter dropped. If the result is false without
// an error, a voter is still reading its replica.
//
// Nobody knows of a hole until it is read. So if dropped is damaged, or only one voter remains, a remaining voter must
// have read all its data since the shard's last step. The voters are asked in turn, so that usually only one reads.
func (mgr *Manager) hasIntactCopy(ctx context.Context, meta *raftmeta.Shard, m raftmeta.Membership, dropped raftmeta.Replica) (intact bool, cause error) {
	for _, r := range meta.Replicas {
		if r.ID == dropped.ID || !works(m, r) || r.State != raftmeta.ReplicaVoter && r.State != raftmeta.ReplicaRemoving {
			continue
		}
		req := progressRequest{Shard: meta.ID, Replica: r.ID}
		isLast := remainingVoters(meta, m, dropped) == 1 && slices.Contains(meta.Before, r.Node) // a new replica was read in full when it was sent
		if isLast || dropped.State == raftmeta.ReplicaDamaged {
			req.Verify = meta.Version
		}
		reply, err := mgr.probe(ctx, r.Node, req)
		if reply.Corrupt {
			err = errCorrupt
		}
		if err == nil {
			return !reply.Unverified, nil
		}
		cause = errors.Join(cause, fmt.Errorf("node %d: %w", r.Node, err))
	}
	return false, errors.Join(errors.New("no other voter is known to be intact"), cause)
}

// remainingVoters counts the voters other than dropped whose removal is not decided.
//
// Three voters shrink to one. The first is marked as leaving, but stays in the Raft group because the second is briefly slow. The
// second is then dropped while the group still has three voters, and nothing would check the removal of the first again.
func remainingVoters(meta *raftmeta.Shard, m raftmeta.Membership, dropped raftmeta.Replica) (n int) {
	for _, r := range meta.Replicas {
		if r.ID != dropped.ID && slices.Contains(m.Voters, r.ID) && r.State != raftmeta.ReplicaLeaving && r.State != raftmeta.ReplicaLost {
			n++
		}
	}
	return n
}

// verification holds versions of a shard: the latest for which a leader has asked that the replica be read, and the latest
// for which it was read without an error.
type verification struct{ wanted, passed atomic.Uint64 }

// isVerified reports whether a replica was read for a version of its shard. Otherwise it schedules that read.
func (mgr *Manager) isVerified(s *managedShard, version uint64) bool {
	if version <= s.verification.passed.Load() {
		return true
	}
	s.verification.wanted.Store(version) // if a former leader lowers it, the current one asks again
	base.Signal(mgr.verify)
	return false
}

// verifyReplicas performs the scheduled reads, one at a time, until the node closes.
func (mgr *Manager) verifyReplicas() {
	for {
		select {
		case <-mgr.verify:
		case <-mgr.core.Ctx.Done():
			return
		}
		for _, s := range mgr.shards.All() {
			s.verifyIfWanted()
		}
	}
}

func (s *managedShard) verifyIfWanted() {
	version := s.verification.wanted.Swap(0)
	if version <= s.verification.passed.Load() || s.core.Store.KnownCorrupt(s.ID) {
		return
	}
	err := goroutine.InBackground(func() error { return s.core.Store.VerifyShard(s.ctx, s.ID) })
	if err == nil {
		s.verification.passed.Store(version)
	}
	if err == nil || s.ctx.Err() != nil || s.core.Store.KnownCorrupt(s.ID) { // the repairer reports damage
		s.core.Faults.End(&s.verification)
		return
	}
	s.core.Faults.Begin(slog.LevelWarn, &s.verification, "", err, "verifying replica failed; retrying", "shard", s.ID)
}
