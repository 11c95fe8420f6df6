package multiraft

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// rivalBatches of rivalBatchBytes take 12 s at ThrottleMin, in three segments.
const rivalBatches, rivalBatchBytes = 24, 64 << 10

// startThrottledTransfer returns a cluster, and its new replica once that is receiving its first segment.
func startThrottledTransfer(t *testing.T, voters int) (*cluster, *member) {
	c := newDataCluster(t, voters, func(c *Config) {
		shortLog(c)
		c.Tick = 50 * time.Millisecond
	})
	c.createPartition(100)
	c.produce(100, 0, rivalBatches, rivalBatchBytes)
	for _, m := range c.nodes {
		m.transport.SetSnapshotLimits(ThrottleMin, 0)
		if err := m.data.CompactLogTo(t.Context(), rivalBatches/2); err != nil {
			t.Fatal(err)
		}
	}
	fresh := c.addLearner(base.NodeID(voters + 1))
	fresh.startLearner()
	waitFor(t, "the transfer", func() bool { return fresh.receivedSnapshotBytes() > 0 })
	return c, fresh
}

func (m *member) receivedSnapshotBytes() int64 {
	_, n := m.transport.TransferredBytes()
	return n
}

// requireBuilt waits for the replica, and checks that it received at most wasted bytes twice.
func (m *member) requireBuilt(wasted int64) {
	m.c.t.Helper()
	m.awaitReplica()
	m.requireBatches(100, rivalBatches)
	if got := m.receivedSnapshotBytes(); got > rivalBatches*rivalBatchBytes*102/100+wasted {
		m.c.t.Errorf("received %d bytes of %d: %+v", got, rivalBatches*rivalBatchBytes, m.node.Transfers())
	}
}

// After each election Raft starts a snapshot, although the one of the earlier term is still running.
func TestTransferSurvivesReelectionsOfSender(t *testing.T) {
	t.Parallel()
	for _, elections := range []int{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			c, fresh := startThrottledTransfer(t, 2)
			leader := c.dataLeader()
			other := c.nodes[2-leader.id]
			leader.intercept(func(m *pb.Message) bool { return m.Type != pb.RequestPreVote }) // only it can win
			for range elections {
				restore := other.intercept(func(*pb.Message) bool { return false })
				waitFor(t, "the leader to step down", func() bool { return !leader.data.IsLeader() })
				restore()
				waitFor(t, "the leader to win again", leader.data.IsLeader)
				time.Sleep(200 * time.Millisecond)
			}
			fresh.requireBuilt(0)
			if all := leader.node.Transfers(); len(all) != 1 {
				t.Errorf("the sender has more than one transfer: %+v", all)
			}
		})
	}
}

// Leadership changes more often than a segment completes.
func TestTransferSurvivesAlternatingSenders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, fresh := startThrottledTransfer(t, 2)
		done := func(tr Transfer) bool { return tr.State == TransferDone }
		for i := 0; !slices.ContainsFunc(fresh.node.Transfers(), done); i++ {
			if i == 30 {
				t.Fatalf("no end: %+v", fresh.node.Transfers())
			}
			leader := c.dataLeader()
			if err := leader.data.Transfer(t.Context(), base.ReplicaID(3-leader.id), nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(1500 * time.Millisecond)
		}
		fresh.requireBuilt(0)
	})
}

// The receiver's connection to the former leader stays open.
func TestTransferDisplacesSilentSender(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, fresh := startThrottledTransfer(t, 3)
		gone := c.dataLeader()
		gone.powerOff(0)
		gone.close()
		fresh.requireBuilt(ThrottleMin * segmentSeconds)
	})
}

// Other transfers take the receiver's whole rate limit for longer than the frame timeout, while the
// sender is blocked and another one is waiting.
func TestTransferWaitsForIncomingLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, fresh := startThrottledTransfer(t, 2)
		leader := c.dataLeader()
		leader.transport.SetSnapshotLimits(0, 0)
		fresh.transport.SetSnapshotLimits(0, ThrottleMin)
		fresh.transport.incoming.Charge(15 * ThrottleMin)
		if err := leader.data.Transfer(t.Context(), base.ReplicaID(3-leader.id), nil); err != nil {
			t.Fatal(err)
		}
		fresh.requireBuilt(0)
	})
}

// Only the former leader has compacted its log.
func TestTransferEndsWhenLogHasArrived(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 2, func(c *Config) { c.Tick = 50 * time.Millisecond })
		c.createPartition(100)
		c.produce(100, 0, rivalBatches, rivalBatchBytes)
		leader := c.dataLeader()
		leader.transport.SetSnapshotLimits(ThrottleMin, 0)
		fresh := c.addLearner(3)
		fresh.startLearner()
		waitFor(t, "the transfer", func() bool { return fresh.receivedSnapshotBytes() > 0 })
		if err := leader.data.Transfer(t.Context(), base.ReplicaID(3-leader.id), nil); err != nil {
			t.Fatal(err)
		}
		fresh.awaitReplica()
		time.Sleep((segmentSeconds + 1) * time.Second)
		if all := fresh.node.Transfers(); len(all) != 1 || all[0].State != TransferFailed || all[0].Bytes > ThrottleMin*(segmentSeconds+1) {
			t.Errorf("transfers: %+v", all)
		}
		fresh.requireBatches(100, rivalBatches)
	})
}
