package replicas

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// erasePatience is how long an erasure waits for a replica that makes no progress.
	erasePatience = time.Minute
	// eraseRetainMax replaces ReplaceAfter as the time for which a log waits for a silent replica, during an erasure.
	eraseRetainMax = 10 * time.Second
)

// CatchUp implements engine.Maintenance.
func (lr *LogRetainer) CatchUp(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) error {
	current, knowsTopics := make(map[*managedShard]bool), false
	return report.Await(ctx, "waiting for replicas to catch up", erasePatience, func() (left []string, err error) {
		ctx, cancel := context.WithTimeout(ctx, lr.core.Pace().Stretch(rpc.Timeout))
		defer cancel()
		knowsTopics = knowsTopics || lr.core.CatchUp(ctx) == nil
		if !knowsTopics {
			return []string{"the metadata has no reachable leader"}, nil
		}
		shards := slices.DeleteFunc(lr.shardsOf(partitions), func(s *managedShard) bool { return current[s] })
		errs := make([]error, len(shards))
		fanout.Each(len(shards), func(i int) { errs[i] = shards[i].Raft.ReadIndex(ctx) })
		img := lr.core.Machine.Image()
		for i, s := range shards {
			applied, failed := lr.core.Store.AppliedIndex(s.ID)
			stored, err := lr.core.Store.ShardPartitions(s.ID)
			if err = cmp.Or(failed, err); err != nil { // the replica may have been removed meanwhile
				left = append(left, fmt.Sprintf("shard %d cannot be read: %v", s.ID, err))
			} else if errs[i] != nil {
				left = append(left, fmt.Sprintf("shard %d lags or has no quorum, at index %d", s.ID, applied))
			} else if slices.ContainsFunc(stored, func(id base.PartitionID) bool { _, ok := img.PartitionIn(s.ID, id); return !ok }) {
				left = append(left, fmt.Sprintf("shard %d has a partition of a deleted topic", s.ID))
			} else {
				current[s] = true
			}
		}
		replicas, err := lr.core.Store.Replicas()
		for _, r := range replicas {
			s, meta := lr.replicas.shards.Get(r.Shard), img.Shard(r.Shard)
			if r.Shard != raftmeta.MetadataShard && (s == nil || s.Replica != r.Replica || meta == nil || !runs(meta, r.Replica)) {
				left = append(left, fmt.Sprintf("replica %d of shard %d is neither running nor removed", r.Replica, r.Shard))
			}
		}
		return left, err
	})
}

func runs(s *raftmeta.Shard, id base.ReplicaID) bool {
	r, ok := s.Replica(id)
	return ok && r.State.Runs()
}

// shardsOf returns the local replicas that have one of the partitions. It returns all if there are no partitions, or one is deleted.
func (lr *LogRetainer) shardsOf(partitions []base.PartitionID) []*managedShard {
	img, wanted, missing := lr.core.Machine.Image(), make(map[base.ShardID]bool), make(map[base.PartitionID]bool)
	for _, id := range partitions {
		missing[id] = true
	}
	for s := range img.Shards() {
		for id := range img.PartitionsOf(s.ID) {
			if missing[id] {
				wanted[s.ID] = true
				delete(missing, id)
			}
		}
	}
	all := len(partitions) == 0 || len(missing) > 0
	return slices.DeleteFunc(slices.Clone(lr.replicas.shards.All()), func(s *managedShard) bool { return !all && !wanted[s.ID] })
}

// ReleaseLogs implements engine.Maintenance. A replica that is down then needs a Raft snapshot.
func (lr *LogRetainer) ReleaseLogs(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) (err error) {
	shards := lr.shardsOf(partitions)
	upTo, states := make([]base.RaftIndex, len(shards)), make([]string, len(shards))
	for i, s := range shards {
		s.erasing.Add(1)
		defer s.erasing.Add(-1)
		upTo[i], err = lr.core.Store.AppliedIndex(s.ID)
		if err != nil && s.ctx.Err() == nil {
			return err
		}
	}
	failures := make([]error, len(shards)) // not in states, where a changing text would count as progress
	err = report.Await(ctx, "truncating Raft logs", erasePatience, func() ([]string, error) {
		fanout.Each(len(shards), func(i int) {
			s := shards[i]
			first, _, err := s.Raft.RetainedLog()
			var failed error
			if err == nil && first <= upTo[i] {
				failed = s.compactLogTo(ctx, upTo[i])
				first, _, err = s.Raft.RetainedLog()
			}
			states[i], failures[i] = "", nil
			if s.ctx.Err() == nil && (err != nil || first <= upTo[i]) { // a removed replica has no log
				states[i], failures[i] = fmt.Sprintf("the log of shard %d begins at index %d", s.ID, first), cmp.Or(err, failed)
			}
		})
		return slices.DeleteFunc(slices.Clone(states), func(state string) bool { return state == "" }), nil
	})
	if cause := cmp.Or(failures...); err != nil && cause != nil {
		return fmt.Errorf("%w: %v", err, cause)
	}
	return err
}
