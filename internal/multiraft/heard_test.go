package multiraft

import (
	"testing"
	"testing/synctest"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// intercept lets a test modify the Raft messages that reach a node. A message is dropped if arrives
// returns false.
func (m *member) intercept(arrives func(*pb.Message) bool) (restore func()) {
	r := m.transport.raft.Load()
	set := func(f func(pb.MessageBatch)) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.messages = f
	}
	before := r.messages
	set(func(b pb.MessageBatch) {
		var kept []pb.Message
		for _, msg := range b.Requests {
			if arrives(&msg) {
				kept = append(kept, msg)
			}
		}
		b.Requests = kept
		before(b)
	})
	return func() { set(before) }
}

// note signals a channel of capacity one without blocking.
func note(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// A learner that missed a message catches up even though the leader, the only voter, sends it no
// heartbeats because a read is waiting for a removed voter.
func TestHeardUnblocksLearner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := newCluster(t, 3, nil)
		members := map[base.ReplicaID]string{1: c.nodes[0].addr(), 2: c.nodes[1].addr()}
		for _, m := range c.nodes[:2] {
			m.startData(ShardConfig{Replica: base.ReplicaID(m.id), Members: members})
		}
		c.createPartition(100)
		leader, added := c.dataLeader(), c.nodes[2]
		was, err := leader.data.Membership(ctx)
		if err != nil {
			t.Fatal(err)
		}

		waits := make(chan struct{}, 1)
		restore := leader.intercept(func(m *pb.Message) bool {
			if m.Type == pb.HeartbeatResp && m.Hint != 0 { // it would confirm the read
				m.Hint, m.HintHigh = 0, 0
				note(waits)
			}
			return true
		})
		read, err := leader.data.user.ReadIndex(leader.node.cfg.ProposeTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer read.Release()
		<-waits
		if err := leader.data.RemoveReplica(ctx, 3-leader.data.Replica(), was.Version); err != nil {
			t.Fatal(err)
		}
		restore()

		missed := make(chan struct{}, 1)
		restore = added.intercept(func(*pb.Message) bool {
			note(missed)
			return false
		})
		is, err := leader.data.Membership(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := leader.data.AddNonVoting(ctx, 3, added.addr(), is.Version); err != nil {
			t.Fatal(err)
		}
		c.produce(100, 0, 1, 10)
		<-missed
		restore()
		added.startData(ShardConfig{Replica: 3, Join: true, NonVoting: true})
		waitFor(t, "the replica to catch up", func() bool {
			leader.data.Heard(3)
			at, err := added.data.Applied()
			if err != nil {
				t.Fatal(err)
			}
			own, err := leader.data.Applied()
			return err == nil && at == own
		})
	})
}
