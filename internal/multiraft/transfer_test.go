package multiraft

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
)

// shortLog keeps so few entries that a lagging replica needs a Raft snapshot.
func shortLog(c *Config) { c.SnapshotEntries, c.LogTailEntries = 16, 4 }

// addLearner adds a node with an empty, non-voting replica, which is to be built from a Raft snapshot.
func (c *cluster) addLearner(id base.NodeID) *member {
	c.t.Helper()
	m := &member{c: c, id: id, disk: faultdisk.New(uint64(id)), fs: NewMemFS()}
	c.nodes = append(c.nodes, m)
	m.open()
	err := c.lead(func(ctx context.Context, s *DataShard) error {
		if err := s.ForgetFirst(ctx); err != nil {
			return err
		}
		now, err := s.Membership(ctx)
		if err != nil {
			return err
		}
		return s.AddNonVoting(ctx, base.ReplicaID(id), m.addr(), now.Version)
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

func (m *member) startLearner() {
	m.startData(ShardConfig{Replica: base.ReplicaID(m.id), Join: true, NonVoting: true})
}

// awaitReplica waits until a replica has applied what the leader has now.
func (m *member) awaitReplica() {
	m.c.t.Helper()
	want, err := m.c.dataLeader().data.Applied()
	if err != nil {
		m.c.t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		if has, err := m.data.Applied(); err == nil && has >= want {
			return
		}
		if time.Now().After(deadline) {
			m.c.t.Fatalf("node %d did not catch up: %+v", m.id, m.node.Transfers())
		}
	}
}

// A replica is built in one transfer although the log written meanwhile is not retained.
func TestTransferOutlastsRaftLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, size, batch = 256 << 10, 1200_000, 10_000
		c := newDataCluster(t, 1, shortLog)
		c.createPartition(100)
		c.produce(100, 0, size/batch, batch)
		leader := c.dataLeader()
		leader.transport.SetSnapshotLimits(rate, 0)
		fresh := c.addLearner(2)
		fresh.startLearner()
		ctx, stop := context.WithCancel(t.Context())
		var producing sync.WaitGroup
		defer producing.Wait()
		defer stop()
		batches, timed, truncated := size/batch, false, false
		producing.Go(func() {
			for ; ctx.Err() == nil; batches++ {
				c.produce(100, batches, 1, batch)
				time.Sleep(time.Second * batch / (rate / 3))
				first, _, err := leader.store.LogBounds(dataShard, 1)
				for _, tr := range leader.node.Transfers() {
					timed = timed || tr.Remaining > 2*time.Second && tr.Remaining < 6*time.Second
					truncated = truncated || err == nil && tr.State == TransferRunning && first > tr.Index+1
				}
			}
		})
		fresh.awaitReplica()
		stop()
		producing.Wait()
		fresh.requireBatches(100, batches)
		c.requireEqual()
		if !timed || !truncated {
			t.Errorf("remaining time was plausible: %v; the log was truncated meanwhile: %v", timed, truncated)
		}
		for _, m := range c.nodes {
			if all := m.node.Transfers(); len(all) != 1 || all[0].State != TransferDone || all[0].Bytes > int64(batches*batch*11/10) {
				t.Errorf("node %d, with %d bytes stored: %+v", m.id, batches*batch, all)
			}
		}
	})
}

func TestTransferResumesAfterInterruptions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const batches, batch, segment = 40, 70_000, ThrottleMin * segmentSeconds
		c := newDataCluster(t, 2, shortLog)
		c.createPartition(100)
		c.produce(100, 0, batches, batch)
		for _, m := range c.nodes {
			m.transport.SetSnapshotLimits(ThrottleMin, 0)
		}
		fresh := c.addLearner(3)
		fresh.startLearner()
		var received int64 // by earlier incarnations
		interruptions := []func(){
			c.net.ResetAll,
			func() {
				_, received = fresh.transport.TransferredBytes()
				fresh.powerOff(0)
				fresh.close()
				fresh.powerOn()
				fresh.open()
				fresh.startLearner()
			},
			func() {
				leader := c.dataLeader()
				if err := leader.data.Transfer(t.Context(), base.ReplicaID(3-leader.id), nil); err != nil {
					t.Fatal(err)
				}
			},
		}
		for i, interrupt := range interruptions {
			waitFor(t, "another segment", func() bool {
				time.Sleep(50 * time.Millisecond)
				return slices.ContainsFunc(fresh.node.Transfers(), func(tr Transfer) bool {
					return tr.State == TransferRunning && tr.Resumed >= int64(i*segment) && tr.Bytes > tr.Resumed+segment+2*batch
				})
			})
			interrupt()
		}
		fresh.awaitReplica()
		fresh.requireBatches(100, batches)
		c.requireEqual()
		all := fresh.node.Transfers()
		last := all[len(all)-1]
		_, now := fresh.transport.TransferredBytes()
		if last.State != TransferDone || last.Resumed < 3*segment || received+now > batches*batch+3*segment {
			t.Errorf("received %d bytes of %d: %+v", received+now, batches*batch, all)
		}
	})
}

// A replica beyond the retained log receives what it missed.
func TestTransferToLaggingReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const had, missed, batch = 100, 50, 2000
		c := newDataCluster(t, 1, shortLog)
		c.createPartition(100)
		c.produce(100, 0, had, batch)
		away := c.addLearner(2)
		away.startLearner()
		away.awaitReplica()
		away.close()
		time.Sleep(catchUpMin)
		c.produce(100, had, missed, batch)
		if err := c.dataLeader().data.CompactLogTo(t.Context(), had+missed); err != nil {
			t.Fatal(err)
		}
		away.open()
		away.startLearner()
		away.awaitReplica()
		away.requireBatches(100, had+missed)
		c.requireEqual()
		want := int64(missed * batch)
		if _, got := away.transport.TransferredBytes(); got < want || got > want*12/10 {
			t.Errorf("received %d bytes, want %d", got, want)
		}
	})
}

func TestPausedTransferTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := transfers{clock: base.SystemClock{}}
		first := s.begin(Transfer{Shard: 1, Replica: 2})
		s.setPhase(first, phasePaused)
		if s.begin(Transfer{Shard: 1, Replica: 3}) == first || s.begin(Transfer{Shard: 1, Replica: 2}) != first {
			t.Error("a paused transfer must be continued for its own replica only")
		}
		s.setPhase(first, phasePaused)
		time.Sleep(pauseTimeout + 1)
		if all := s.snapshot(); all[0].State != TransferFailed || all[1].State != TransferRunning {
			t.Errorf("transfers: %+v", all)
		}
	})
}

func TestTransferReport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := transfers{clock: base.SystemClock{}}
		tr := s.begin(Transfer{Shard: 1, Replica: 2, Total: 3 * pieceBytes})
		time.Sleep(time.Second)
		if s.add(tr, 30); s.snapshot()[0].Remaining != 0 {
			t.Errorf("estimate from a header: %+v", s.snapshot())
		}
		if s.add(tr, pieceBytes-30); s.snapshot()[0].Remaining != 2*time.Second {
			t.Errorf("estimate after a third: %+v", s.snapshot())
		}
		s.setPhase(tr, phasePaused)
		time.Sleep(pauseReported + 1)
		if s.snapshot()[0].State != TransferFailed {
			t.Errorf("long pause: %+v", s.snapshot())
		}
		if s.begin(Transfer{Shard: 1, Replica: 2}) != tr || s.snapshot()[0].State != TransferRunning {
			t.Errorf("continued after a long pause: %+v", s.snapshot())
		}
		for i, tt := range []struct {
			resumed int64
			logged  bool
		}{{0, true}, {0, false}, {5, true}, {5, false}} {
			tr := s.begin(Transfer{Shard: 3, Replica: 2, Resumed: tt.resumed})
			_, first := s.announce(tr)
			if _, second := s.announce(tr); first != tt.logged || second {
				t.Errorf("attempt %d: logged %v, and again %v", i, first, second)
			}
			s.end(tr, TransferFailed)
		}
	})
}
