package replicas

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/leadership"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// nextStep chooses the next step of a move. Before a voter is dropped, the others must prove that they work. Fencing does
// not tell: a removed node is fenced but votes on the metadata until it is stopped, and a hung one is not fenced.
func (mgr *Manager) nextStep(ctx context.Context, raft *multiraft.Shard, meta *raftmeta.Shard, m multiraft.Membership) raftmeta.Step {
	if step, ok := mgr.replaceRemoved(meta, m); ok {
		return step
	}
	members := raftmeta.Membership{Voters: slices.Sorted(maps.Keys(m.Voters)), Observers: slices.Sorted(maps.Keys(m.NonVoting))}
	if leader, _, ok := raft.Leader(); ok {
		members.Leader = leader
	}
	// NextStep hands the leadership to the first working voter in the preferred order. That could be a node whose disk hangs,
	// which is not fenced and would never take over. So the order begins with the rank.
	table, ranked := mgr.core.Eligibility.Table(), *meta
	ranked.Preferred = nil
	for _, r := range leadership.Rank(mgr.core.Machine.Image(), table, meta.ID) {
		ranked.Preferred = append(ranked.Preferred, r.Node)
	}
	ranked.Preferred = append(ranked.Preferred, meta.Preferred...)

	// Each check below is more expensive than the one before, and runs only if the step so far would drop a voter. A voter
	// that fails a check counts as down, and the step is chosen again.
	var cause error
	isMetadata := meta.Kind == raftmeta.ShardMetadata
	members.Down, cause = mgr.downVoters(ctx, meta, m, isMetadata && slices.ContainsFunc(meta.Replicas, departs))
	step := raftmeta.NextStep(&ranked, members)
	if !isMetadata && departs(step.Replica) && slices.Contains(members.Voters, step.Replica.ID) {
		// The nodes of the other voters must respond, and have applied the latest metadata.
		members.Down, cause = mgr.downVoters(ctx, meta, m, true)
		step = raftmeta.NextStep(&ranked, members)
	}
	if dropped, ok := droppedVoter(meta, members, step); ok && !isMetadata {
		// Their replicas must run.
		stopped, err := mgr.stoppedVoters(ctx, meta, members, dropped)
		members.Down, cause = append(members.Down, stopped...), errors.Join(cause, err)
		step = raftmeta.NextStep(&ranked, members)
	}
	if dropped, ok := droppedVoter(meta, members, step); ok && !isMetadata {
		// One of them must have an intact copy of the data.
		if intact, err := mgr.hasIntactCopy(ctx, meta, members, dropped); !intact {
			step, cause = raftmeta.Step{}, err
		}
	}
	// A corrupt leader without a successor removes itself. The others must then elect one, and so must reach each other.
	r := step.Replica
	removesItself := step.Kind == raftmeta.StepPropose && r.ID == members.Leader && r.State == raftmeta.ReplicaDamaged
	others := slices.DeleteFunc(mgr.core.Machine.Image().LeaderPreference(meta.ID), func(n base.NodeID) bool { return n == r.Node })
	if removesItself && table.Cuts().Among(others...) {
		step, cause = raftmeta.Step{}, errCut
	}

	if step.Kind != raftmeta.StepNone || cause == nil {
		mgr.blocked.end(meta.ID)
	} else if mgr.blocked.due(meta, mgr.core.Machine.Image().Index()) {
		mgr.core.Logger.Warn("replica removal is blocked; too few of the remaining voters work", "shard", meta.ID, "err", cause)
	}
	return step
}

// replaceRemoved returns the step that gives a new id to a replica that the metadata is adding, but that a salvage of the only
// voter has removed from the Raft group; see multiraft.Reset. The replica's node then deletes its data.
func (mgr *Manager) replaceRemoved(meta *raftmeta.Shard, m multiraft.Membership) (raftmeta.Step, bool) {
	for _, r := range meta.Replicas {
		if !m.Removed[r.ID] || r.State != raftmeta.ReplicaAdding && r.State != raftmeta.ReplicaAddingObserver {
			continue
		}
		cmd, err := raftmeta.PlanLoseReplica(mgr.core.Machine.Image(), meta.ID, r.ID)
		if err != nil {
			mgr.core.Logger.Debug("cannot replace a removed replica yet", "shard", meta.ID, "replica", r.ID, "err", err)
		} else if cmd != nil {
			return raftmeta.Step{Kind: raftmeta.StepPropose, Replica: r, Command: cmd}, true
		}
	}
	return raftmeta.Step{}, false
}

func departs(r raftmeta.Replica) bool {
	return r.State == raftmeta.ReplicaRemoving || r.State == raftmeta.ReplicaLeaving
}

// downVoters returns the voters on other nodes that do not work, and why. Without probe, it relies on fencing.
func (mgr *Manager) downVoters(ctx context.Context, meta *raftmeta.Shard, m multiraft.Membership, probe bool) (down []base.ReplicaID, cause error) {
	img := mgr.core.Machine.Image()
	index := mgr.blocked.awaited(meta, img.Index())
	errs := make([]error, len(meta.Replicas))
	fanout.Each(len(errs), func(i int) {
		r := meta.Replicas[i]
		addr, votes := m.Voters[r.ID]
		switch b := img.Broker(r.Node); {
		case !votes || r.Node == mgr.core.Self:
		case probe && meta.Kind == raftmeta.ShardMetadata && b != nil && (b.Live() || b.Removed):
			errs[i] = mgr.checkMetadata(ctx, addr, r.ID, index)
		case b == nil || !b.Live():
			errs[i] = errFenced
		case probe:
			if own, ok := img.Shard(raftmeta.MetadataShard).On(r.Node); ok {
				errs[i] = mgr.checkMetadata(ctx, addr, own.ID, index)
			}
		}
	})
	return failedReplicas(meta, errs)
}

// droppedVoter returns the voter whose removal begins with step. Its node deletes the data afterwards.
func droppedVoter(meta *raftmeta.Shard, m raftmeta.Membership, step raftmeta.Step) (raftmeta.Replica, bool) {
	r := step.Replica
	switch step.Kind {
	case raftmeta.StepTransfer:
		r, _ = meta.Replica(m.Leader)
		return r, r.State == raftmeta.ReplicaRemoving
	case raftmeta.StepPropose:
		return r, (r.State == raftmeta.ReplicaRemoving || r.State == raftmeta.ReplicaDamaged) && slices.Contains(m.Voters, r.ID)
	}
	return r, false
}

// stoppedVoters returns the voters other than dropped that seem to work but do not run, and why. A replica that has lost
// its state stays stopped on a live node.
func (mgr *Manager) stoppedVoters(ctx context.Context, meta *raftmeta.Shard, m raftmeta.Membership, dropped raftmeta.Replica) ([]base.ReplicaID, error) {
	errs := make([]error, len(meta.Replicas))
	fanout.Each(len(errs), func(i int) {
		if r := meta.Replicas[i]; r.ID != dropped.ID && works(m, r) {
			_, errs[i] = mgr.probe(ctx, r.Node, progressRequest{Shard: meta.ID, Replica: r.ID})
		}
	})
	return failedReplicas(meta, errs)
}

func works(m raftmeta.Membership, r raftmeta.Replica) bool {
	return slices.Contains(m.Voters, r.ID) && !slices.Contains(m.Down, r.ID)
}

// failedReplicas returns the replicas of meta that have an error at their index in errs, and the joined errors.
func failedReplicas(meta *raftmeta.Shard, errs []error) (down []base.ReplicaID, cause error) {
	for i, r := range meta.Replicas {
		if errs[i] != nil {
			down, cause = append(down, r.ID), errors.Join(cause, fmt.Errorf("node %d: %w", r.Node, errs[i]))
		}
	}
	return down, cause
}

var (
	errFenced  = errors.New("fenced")
	errCorrupt = errors.New("replica is corrupt")
	errCut     = errors.New("a link between the other voters is cut")
)

// blockedWarnAfter is how long a move is blocked before that is logged. A healthy voter often lags for a moment.
const blockedWarnAfter = 5 * time.Second

// blockedMoves tracks the moves that wait for a voter. The zero value is ready for use.
type blockedMoves struct {
	mu     sync.Mutex
	shards map[base.ShardID]*blockedMove
}

type blockedMove struct {
	version uint64         // of the shard
	index   base.RaftIndex // of the metadata when the step was first blocked
	since   time.Time
	logged  bool
}

// awaited returns the metadata index that voters must reach. It stays fixed while a step is blocked, because a slow
// voter never has the latest index of metadata that keeps changing.
func (b *blockedMoves) awaited(s *raftmeta.Shard, latest base.RaftIndex) base.RaftIndex {
	b.mu.Lock()
	defer b.mu.Unlock()
	if move := b.shards[s.ID]; move != nil && move.version == s.Version {
		return move.index
	}
	return latest
}

// due records that a move is blocked. It returns true once for each step, after blockedWarnAfter.
func (b *blockedMoves) due(s *raftmeta.Shard, index base.RaftIndex) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.shards == nil {
		b.shards = make(map[base.ShardID]*blockedMove)
	}
	move := b.shards[s.ID]
	if move == nil || move.version != s.Version {
		move = &blockedMove{version: s.Version, index: index, since: time.Now()}
		b.shards[s.ID] = move
	}
	if move.logged || time.Since(move.since) < blockedWarnAfter {
		return false
	}
	move.logged = true
	return true
}

func (b *blockedMoves) end(id base.ShardID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.shards, id)
}
