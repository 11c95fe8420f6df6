package replicas

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// managedShard is a running local replica, with the state of its reconciliation.
type managedShard struct {
	*core.Shard
	core    *core.Core
	manager *Manager

	ctx    context.Context // of the reconciliation loop
	cancel context.CancelFunc
	done   chan struct{} // closed when the loop has ended

	// transferTarget is the replica that should lead instead of this one, and has been ready since
	// targetReadySince. Both are owned by the reconciliation goroutine.
	transferTarget   base.ReplicaID
	targetReadySince time.Time
	promotion        promotion // owned by the same goroutine
	// matched is the result of the last reconcilePartitions. It is owned by the same goroutine.
	matched matchedImage
	lag     followerLag
	// readers holds the other replicas' positions, for Raft log retention. Only LogReaders accesses it.
	readers map[base.ReplicaID]logReader
	mark    atomic.Pointer[logMark] // see agedIndex

	// caughtUp is the result of the last confirmCaughtUp.
	caughtUp atomic.Bool
	// verification tracks the full reads that leaders have asked for.
	verification verification
	// erasing counts the calls of ReleaseLogs that wait for this replica.
	erasing atomic.Int32
}

// run is the shard's reconciliation loop. On the leader, it makes the partitions, members and
// leader match the metadata.
func (s *managedShard) run() {
	defer close(s.done)
	// Not a timer that is due at once: Go's race detector can crash when several of those fire together in a
	// synctest bubble.
	retry := s.core.Clock.NewTimer(reconcileRetry)
	retry.Stop()
	defer retry.Stop()
	for s.ctx.Err() == nil {
		again, err := s.reconcile(s.ctx)
		if err != nil && s.ctx.Err() == nil {
			s.core.Logger.Debug("shard reconciliation failed", "shard", s.ID, "err", err)
			again = true
		}
		if again {
			retry.Reset(reconcileRetry)
		}
		select {
		case <-s.Kicked():
		case <-retry.C():
		case <-s.ctx.Done():
		}
	}
}

// reconcileRetry is how often a leader rechecks a change in progress.
const reconcileRetry = 200 * time.Millisecond

// floorWait is how long a follower leaves it to the leader to raise the term. The leader may have restarted since the
// topic was deleted.
const floorWait = 2 * time.Second

// reconcile performs the next reconciliation step; again asks for another call soon.
func (s *managedShard) reconcile(ctx context.Context) (again bool, err error) {
	_, term, _ := s.Raft.Leader()
	floor, above := s.core.Floors.Above(s.ID, term)
	if above && floor.Due() {
		// A deleted topic has been created again in this shard, whose term is lower than that of its former shard. Kafka
		// clients remember the former term as the leader epoch, and would take this leader for a stale one.
		if s.Raft.IsLeader() || time.Since(floor.Since) >= floorWait {
			s.Raft.RaiseTerm(floor.Term)
		}
		return true, nil
	}
	again, err = s.reconcileAsLeader(ctx)
	return again || above, err
}

// reconcileAsLeader does nothing unless this node leads the shard.
func (s *managedShard) reconcileAsLeader(ctx context.Context) (again bool, err error) {
	if !s.Raft.IsLeader() {
		s.matched = matchedImage{}
		return false, nil
	}
	img := s.core.Machine.Image()
	if err := s.reconcilePartitions(ctx, img); err != nil {
		return true, err
	}
	return s.reconcileRoles(ctx, img)
}

// reconcileRoles performs the next change of the shard's leader or members.
func (s *managedShard) reconcileRoles(ctx context.Context, img *raftmeta.Image) (again bool, err error) {
	meta := img.Shard(s.ID)
	if meta == nil {
		return false, nil
	}
	left, stuck := s.manager.StepAside(ctx, s.Raft.Shard)
	if left {
		return true, nil
	}
	// A move continues even if no fitter voter is ready. The preferred leader may be among the replicas that it builds, and
	// returns only afterwards.
	if meta.Moving() {
		return true, errors.Join(stuck, s.manager.Advance(ctx, s.Raft.Shard, meta))
	}
	if stuck != nil {
		return true, stuck
	}
	return s.restorePreferredLeader(ctx, img)
}

// matchedImage records that a shard had exactly the partitions of img when its
// store.Store.ShardAdditions was additions. img is nil if no such image is known.
type matchedImage struct {
	img       *raftmeta.Image
	additions uint64
}

// reconcilePartitions creates and drops partitions so that the shard matches the metadata. It lists all
// partitions only if the shard may have changed since the last call, for example by a late proposal of
// an earlier leader.
func (s *managedShard) reconcilePartitions(ctx context.Context, img *raftmeta.Image) error {
	last := s.matched
	s.matched = matchedImage{}
	additions, err := s.core.Store.ShardAdditions(s.ID) // before the partitions are listed
	if err != nil {
		return err
	}
	var missing, extra []base.PartitionID
	if last.img != nil && last.additions == additions {
		missing, extra = changedPartitions(raftmeta.Delta{From: last.img, To: img}, s.ID)
	} else {
		missing, extra, err = s.comparePartitions(img)
		if err != nil {
			return err
		}
	}
	newest := img
	if len(missing) > 0 {
		// An earlier leader may have dropped these partitions for a topic deletion that this node
		// has not seen yet. Recreated empty, they would reuse offsets.
		if err := s.core.MetaShard().ReadIndex(ctx); err != nil {
			return err
		}
		newest = s.core.Machine.Image()
	}
	matches := true
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(partitionChangesMax)
	for _, id := range missing {
		of, ok := newest.PartitionIn(s.ID, id)
		if !ok {
			matches = false
			continue
		}
		create := s.Raft.CreatePartition
		if s.core.IsTable(newest.TopicByID(of.Topic)) {
			create = s.Raft.CreateTable
		}
		work.Go(func() error { return create(ctx, id) })
	}
	for _, id := range extra {
		if id >= img.NextPartition() { // newer than img
			matches = false
			continue
		}
		work.Go(func() error { return s.Raft.DropPartition(ctx, id) })
	}
	err = work.Wait()
	if err == nil && matches {
		s.matched = matchedImage{img, additions + uint64(len(missing))}
	}
	return err
}

// comparePartitions returns the shard's partitions that only img has, and those that only the local
// replica has.
func (s *managedShard) comparePartitions(img *raftmeta.Image) (missing, extra []base.PartitionID, err error) {
	have, err := s.core.Store.ShardPartitions(s.ID)
	if err != nil {
		return nil, nil, err
	}
	for id := range img.PartitionsOf(s.ID) {
		if _, ok := slices.BinarySearch(have, id); !ok {
			missing = append(missing, id)
		}
	}
	return missing, slices.DeleteFunc(have, func(id base.PartitionID) bool {
		_, ok := img.PartitionIn(s.ID, id)
		return ok
	}), nil
}

// changedPartitions returns the partitions that d adds to a shard and removes from it.
func changedPartitions(d raftmeta.Delta, shard base.ShardID) (added, removed []base.PartitionID) {
	appendAbsent := func(ids []base.PartitionID, t *raftmeta.Topic, img *raftmeta.Image) []base.PartitionID {
		if t == nil {
			return ids
		}
		for _, p := range t.Partitions {
			if p.Shard != shard {
				continue
			}
			if _, ok := img.PartitionIn(shard, p.ID); !ok {
				ids = append(ids, p.ID)
			}
		}
		return ids
	}
	for t := range d.Topics() {
		added, removed = appendAbsent(added, t.New, d.From), appendAbsent(removed, t.Old, d.To)
	}
	return added, removed
}

// partitionChangesMax is how many partitions are created or dropped at a time.
const partitionChangesMax = 64

// Advance performs the next step of a reassignment of a shard that this node leads.
func (mgr *Manager) Advance(ctx context.Context, raft *multiraft.Shard, meta *raftmeta.Shard) error {
	m, err := raft.Membership(ctx)
	if err != nil {
		return err
	}
	step := mgr.nextStep(ctx, raft, meta, m)
	switch step.Kind {
	case raftmeta.StepAddObserver:
		if sh := mgr.shards.Get(meta.ID); sh != nil {
			if err := sh.prepareReplica(ctx); err != nil {
				return err
			}
		}
		return raft.AddNonVoting(ctx, step.Replica.ID, mgr.core.RaftAddr(step.Replica.Node), m.Version)
	case raftmeta.StepPromote:
		return mgr.promote(ctx, raft, meta, step.Replica, m)
	case raftmeta.StepRemove:
		return raft.RemoveReplica(ctx, step.Replica.ID, m.Version)
	case raftmeta.StepTransfer:
		return mgr.transfer(ctx, raft, step.Replica)
	case raftmeta.StepPropose:
		return mgr.proposeStep(ctx, step.Command)
	}
	return nil
}

// promote gives an observer its vote if it has caught up, and otherwise does nothing.
func (mgr *Manager) promote(ctx context.Context, raft *multiraft.Shard, meta *raftmeta.Shard, r raftmeta.Replica, m multiraft.Membership) error {
	least := base.RaftIndex(1)
	if meta.Kind == raftmeta.ShardMetadata {
		least = mgr.promotion.awaited(meta, mgr.core.Machine.Image().Index())
	} else if sh := mgr.shards.Get(meta.ID); sh != nil {
		own, err := mgr.core.Applied(meta.ID)
		if err != nil {
			return err
		}
		least = sh.promotion.awaited(meta, own)
	}
	reply, near, err := mgr.progressOf(ctx, meta.ID, r)
	if err != nil {
		return err
	}
	if !near || reply.Applied < least {
		raft.Heard(r.ID)
		return nil
	}
	return raft.Promote(ctx, r.ID, mgr.core.RaftAddr(r.Node), m.Version)
}

// proposeStep records a step of a move in the metadata, and waits until this node has applied it.
func (mgr *Manager) proposeStep(ctx context.Context, cmd raftmeta.Command) error {
	res, _, err := mgr.core.Propose(ctx, cmd)
	if err != nil {
		return err
	}
	// A stale step has lost a race with another proposal. The next one is chosen from the newer metadata.
	if err := res.Err(); err != nil && !errors.Is(err, raftmeta.Stale) {
		return err
	}
	_, err = mgr.core.Machine.Wait(ctx, res.Index)
	return err
}

// rebuildBytes is the shard size from which a new replica is built from a Raft snapshot instead of
// the Raft log.
const rebuildBytes = 4 << 20

// prepareReplica ensures that a new replica of a large shard is built from a Raft snapshot, which
// is written once, is throttled, and reports progress.
func (s *managedShard) prepareReplica(ctx context.Context) error {
	bytes, err := s.core.Store.ShardBytes(s.ID)
	if err != nil || bytes < rebuildBytes {
		return err
	}
	return s.Raft.ForgetFirst(ctx)
}
