package multiraft

import (
	"fmt"
	"slices"
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// removals keeps a replica from learning that its removal is committed until the local commit index is durable.
// The replica then stops permanently, so the other one of two voters could never recover that index after a power loss.
type removals struct {
	pending sync.Map // the removal of each shard id
}

type removal struct{ replica, index uint64 }

// note records a removal among entries that are being saved, or else being read: after a restart, a new leader reads its
// uncommitted entries before it can commit them.
func (r *removals) note(shard uint64, entries []pb.Entry, saving bool) error {
	for i := range entries {
		if e := &entries[i]; e.Type == pb.ConfigChangeEntry {
			var change pb.ConfigChange
			if err := change.Unmarshal(e.Cmd); err != nil {
				return fmt.Errorf("membership change at index %d: %w", e.Index, err)
			}
			if known, _ := r.committed(shard, 0); change.Type == pb.RemoveNode && (saving || e.Index > known.index) {
				r.pending.Store(shard, removal{change.ReplicaID, e.Index})
			}
		}
	}
	return nil
}

// committed returns the shard's pending removal, and whether a commit index covers it.
func (r *removals) committed(shard, commit uint64) (removal, bool) {
	v, _ := r.pending.Load(shard)
	p, ok := v.(removal)
	return p, ok && commit >= p.index
}

// saved forgets the removals that updates have durably committed.
func (r *removals) saved(updates []pb.Update) {
	for i := range updates {
		if _, ok := r.committed(updates[i].ShardID, updates[i].Commit); ok {
			r.pending.Delete(updates[i].ShardID)
		}
	}
}

// conceal returns messages whose commit indexes do not reveal their recipients' pending removals.
func (r *removals) conceal(messages []pb.Message) []pb.Message {
	for i := range messages {
		if p, ok := r.committed(messages[i].ShardID, messages[i].Commit); ok && messages[i].To == p.replica {
			messages = slices.Clone(messages)
			messages[i].Commit = p.index - 1
		}
	}
	return messages
}
