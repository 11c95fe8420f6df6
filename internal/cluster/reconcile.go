package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// run is the shard's reconciliation loop. On the leader, it makes the partitions, members and
// leader match the metadata.
func (s *shard) run() {
	defer close(s.done)
	c := s.cluster
	// Not a timer that is due at once: Go's race detector can crash when several of those fire together in a
	// synctest bubble.
	retry := c.clock.NewTimer(reconcileRetry)
	retry.Stop()
	defer retry.Stop()
	for s.ctx.Err() == nil {
		again, err := s.reconcile(s.ctx)
		if err != nil && s.ctx.Err() == nil {
			c.logger.Debug("shard reconciliation failed", "shard", s.id, "err", err)
			again = true
		}
		if again {
			retry.Reset(reconcileRetry)
		}
		select {
		case <-s.wake:
		case <-retry.C():
		case <-s.ctx.Done():
		}
	}
}

// reconcileRetry is how often a leader rechecks a change in progress.
const reconcileRetry = 200 * time.Millisecond

// reconcile performs the next reconciliation step; again asks for another call soon. It does
// nothing unless this node leads the shard.
func (s *shard) reconcile(ctx context.Context) (again bool, err error) {
	if !s.raft.IsLeader() {
		s.matched = matchedImage{}
		return false, nil
	}
	img := s.cluster.machine.Image()
	if err := s.reconcilePartitions(ctx, img); err != nil {
		return true, err
	}
	meta := img.Shard(s.id)
	if meta == nil {
		return false, nil
	}
	if leaving, err := s.leaveFullDisk(ctx, img); leaving {
		return true, err
	}
	if meta.Moving() {
		return true, s.cluster.advance(ctx, s.raft.Shard, meta)
	}
	s.joining = nil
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
func (s *shard) reconcilePartitions(ctx context.Context, img *raftmeta.Image) error {
	last := s.matched
	s.matched = matchedImage{}
	additions, err := s.cluster.store.ShardAdditions(s.id) // before the partitions are listed
	if err != nil {
		return err
	}
	var missing, extra []base.PartitionID
	if last.img != nil && last.additions == additions {
		missing, extra = changedPartitions(raftmeta.Delta{From: last.img, To: img}, s.id)
	} else if missing, extra, err = s.comparePartitions(img); err != nil {
		return err
	}
	newest := img
	if len(missing) > 0 {
		// An earlier leader may have dropped these partitions for a topic deletion that this node
		// has not seen yet. Recreated empty, they would reuse offsets.
		if err := s.cluster.metaShard().ReadIndex(ctx); err != nil {
			return err
		}
		newest = s.cluster.machine.Image()
	}
	matches := true
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(partitionChangesMax)
	for _, id := range missing {
		of, ok := newest.PartitionIn(s.id, id)
		if !ok {
			matches = false
			continue
		}
		create := s.raft.CreatePartition
		if s.cluster.isTable(newest.TopicByID(of.Topic)) {
			create = s.raft.CreateTable
		}
		work.Go(func() error { return create(ctx, id) })
	}
	for _, id := range extra {
		if id >= img.NextPartition() { // newer than img
			matches = false
			continue
		}
		work.Go(func() error { return s.raft.DropPartition(ctx, id) })
	}
	if err = work.Wait(); err == nil && matches {
		s.matched = matchedImage{img, additions + uint64(len(missing))}
	}
	return err
}

// comparePartitions returns the shard's partitions that only img has, and those that only the local
// replica has.
func (s *shard) comparePartitions(img *raftmeta.Image) (missing, extra []base.PartitionID, err error) {
	have, err := s.cluster.store.ShardPartitions(s.id)
	if err != nil {
		return nil, nil, err
	}
	for id := range img.PartitionsOf(s.id) {
		if _, ok := slices.BinarySearch(have, id); !ok {
			missing = append(missing, id)
		}
	}
	return missing, slices.DeleteFunc(have, func(id base.PartitionID) bool {
		_, ok := img.PartitionIn(s.id, id)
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

// restorePreferredLeader transfers leadership to the first node in the shard's preference order
// that is live, has disk space and, if possible, has all listeners.
func (s *shard) restorePreferredLeader(ctx context.Context, img *raftmeta.Image) (again bool, err error) {
	order := slices.DeleteFunc(img.LeaderPreference(s.id), func(n base.NodeID) bool { return s.cluster.fullDisk(n) != nil })
	if order = preferListeners(img, order); len(order) == 0 || order[0] == s.cluster.self {
		s.transferTarget = 0
		return false, nil
	}
	if b := img.Broker(order[0]); b == nil || !b.Eligible() {
		s.transferTarget = 0
		return false, nil
	}
	r, ok := img.Shard(s.id).On(order[0])
	if !ok || r.State != raftmeta.ReplicaVoter {
		return false, nil
	}
	if ready, err := s.canTakeOver(ctx, r); err != nil || !ready {
		return true, err
	}
	// A node that has just restarted is still busy for a moment.
	now := s.cluster.clock.Now()
	if s.transferTarget != r.ID {
		s.transferTarget, s.targetReadySince = r.ID, now
	}
	if now.Sub(s.targetReadySince) < preferredLeaderDelay {
		return true, nil
	}
	s.transferTarget = 0 // whatever the outcome, the next transfer waits again
	return true, s.raft.Transfer(ctx, r.ID, s.cluster.readyToLead(s.id, r))
}

// canTakeOver reports whether a replica has caught up with this leader and recognizes it as the
// leader.
func (s *shard) canTakeOver(ctx context.Context, r raftmeta.Replica) (bool, error) {
	if near, err := s.cluster.caughtUp(ctx, s.id, r, 0); err != nil || !near {
		return false, err
	}
	return s.follows(ctx, r)
}

// preferredLeaderDelay is how long the preferred replica must be ready before leadership is
// transferred back to it.
const preferredLeaderDelay = 2 * time.Second

// advance performs the next step of a reassignment of a shard that this node leads.
func (c *Node) advance(ctx context.Context, raft *replication.Shard, meta *raftmeta.Shard) error {
	m, err := raft.Membership(ctx)
	if err != nil {
		return err
	}
	members := raftmeta.Membership{Voters: slices.Sorted(maps.Keys(m.Voters)), Observers: slices.Sorted(maps.Keys(m.NonVoting))}
	if leader, _, ok := raft.Leader(); ok {
		members.Leader = leader
	}
	img := c.machine.Image()
	for _, id := range members.Voters {
		if r, ok := meta.Replica(id); ok && r.Node != c.self {
			if b := img.Broker(r.Node); b == nil || !b.Live() {
				members.Down = append(members.Down, id)
			}
		}
	}
	step := raftmeta.NextStep(meta, members)
	switch step.Kind {
	case raftmeta.StepAddObserver:
		if sh := c.shards.get(meta.ID); sh != nil {
			if err := sh.prepareReplica(ctx); err != nil {
				return err
			}
		}
		return raft.AddNonVoting(ctx, step.Replica.ID, c.raftAddr(step.Replica.Node), m.Version)
	case raftmeta.StepPromote:
		least := base.RaftIndex(1)
		if sh := c.shards.get(meta.ID); sh != nil {
			if least, err = sh.joinsAt(step.Replica.ID); err != nil {
				return err
			}
		}
		near, err := c.caughtUp(ctx, meta.ID, step.Replica, least)
		if err != nil {
			return err
		}
		if !near {
			raft.Heard(step.Replica.ID)
			return nil
		}
		return raft.Promote(ctx, step.Replica.ID, c.raftAddr(step.Replica.Node), m.Version)
	case raftmeta.StepRemove:
		return raft.RemoveReplica(ctx, step.Replica.ID, m.Version)
	case raftmeta.StepTransfer:
		return raft.Transfer(ctx, step.Replica.ID, c.readyToLead(meta.ID, step.Replica))
	case raftmeta.StepPropose:
		res, _, err := c.propose(ctx, step.Command)
		if err == nil {
			if err = res.Err(); errors.Is(err, raftmeta.Stale) {
				err = nil // lost a race with another proposal
			}
		}
		if err == nil {
			_, err = c.machine.Wait(ctx, res.Index)
		}
		return err
	}
	return nil
}

// rebuildBytes is the shard size from which a new replica is built from a Raft snapshot instead of
// the Raft log.
const rebuildBytes = 4 << 20

// prepareReplica ensures that a new replica of a large shard is built from a Raft snapshot, which
// is written once, is throttled, and reports progress.
func (s *shard) prepareReplica(ctx context.Context) error {
	bytes, err := s.cluster.store.ShardBytes(s.id)
	if err != nil || bytes < rebuildBytes {
		return err
	}
	return s.raft.ForgetFirst(ctx)
}
