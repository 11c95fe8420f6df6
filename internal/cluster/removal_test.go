package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The removed node of two loses power while Raft still needs its vote.
func TestRecoverFromAnInterruptedRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := simcluster.New(t, 1, simcluster.Options{}), t.Context()
		c.Start(1)
		l := c.Node(1)
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t"})
		require.NoError(t, err)
		c.AddNode()
		time.Sleep(5 * time.Second) // it becomes a voter
		require.NoError(t, l.DrainNode(ctx, 2))
		c.Network().SlowAll(faultnet.Conditions{Latency: 10 * time.Millisecond})
		removed := make(chan error, 1)
		go func() { removed <- l.RemoveNode(ctx, 2) }()
		for nodes := 2; nodes == 2; time.Sleep(time.Millisecond) {
			info, err := l.ClusterInfo(ctx)
			require.NoError(t, err)
			nodes = len(info.Nodes)
		}
		c.Kill(2)
		require.NoError(t, <-removed)
		c.Stop(1)

		_, err = replication.Recover(ctx, c.PowerOn(1), replication.RecoverConfig{Lost: []uint64{2}, Execute: true})
		require.NoError(t, err)
		c.Start(1)
		require.Len(t, readAll(t, c.Node(1), "t", 1), 1)
		_, err = c.Node(c.AddNode()).CreateTopic(ctx, "u", leat.TopicConfig{ReplicationFactor: 2})
		require.NoError(t, err)
	})
}

type drainedCluster struct {
	*simcluster.Cluster
	first *cluster.Node
}

// drainTwoOfThree returns a cluster whose nodes 2 and 3 only vote on the metadata.
func drainTwoOfThree(t *testing.T) *drainedCluster {
	c, ctx := &drainedCluster{}, t.Context()
	c.Cluster = simcluster.New(t, 1, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
		if id == 1 {
			seam.Of(cfg).Opened = func(n seam.Node) { c.first = n.(*cluster.Node) }
		}
	}}})
	c.Start(1)
	c.AddNode()
	c.AddNode()
	time.Sleep(8 * time.Second) // they become voters
	l := c.Node(1)
	require.NoError(t, l.DrainNode(ctx, 2))
	require.NoError(t, l.DrainNode(ctx, 3))
	c.Network().SlowAll(faultnet.Conditions{Latency: 10 * time.Millisecond})
	return c
}

// interruptTwoRemovals removes the drained nodes 2 and 3, which lose power while Raft needs their votes.
func interruptTwoRemovals(t *testing.T, c *drainedCluster) {
	l, ctx := c.Node(1), t.Context()
	removed := make(chan error, 2)
	for _, node := range []uint64{2, 3} {
		go func() { removed <- l.RemoveNode(ctx, node) }()
	}
	for nodes := c.Len(); nodes > c.Len()-2; time.Sleep(time.Millisecond) {
		info, err := l.ClusterInfo(ctx)
		require.NoError(t, err)
		nodes = len(info.Nodes)
	}
	time.Sleep(15 * time.Millisecond) // they learn of it
	c.Crash(100, 2, 3)
	require.NoError(t, <-removed)
	require.NoError(t, <-removed)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := l.CreateTopic(ctx, "probe", leat.TopicConfig{ReplicationFactor: 1})
	require.ErrorIs(t, err, context.DeadlineExceeded, "the metadata has lost its quorum")
}

func TestRecoverRefusesARemovedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := drainTwoOfThree(t)
		interruptTwoRemovals(t, c)
		_, err := replication.Recover(t.Context(), c.PowerOn(3), replication.RecoverConfig{Lost: []uint64{2}, Execute: true})
		require.ErrorContains(t, err, "quorum", "node 1 is running, and is not listed as lost")
	})
}

func TestRecoverFromTwoInterruptedRemovals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := drainTwoOfThree(t)
		interruptTwoRemovals(t, c)
		c.Stop(1)
		_, err := replication.Recover(t.Context(), c.PowerOn(1), replication.RecoverConfig{Lost: []uint64{2, 3}, Execute: true})
		require.NoError(t, err)
		c.Start(1)
	})
}

func TestRecoverTwoSurvivorsOfInterruptedRemovals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := drainTwoOfThree(t), t.Context()
		c.AddNode()
		topic := leat.TopicConfig{ReplicationFactor: 2}
		_, err := c.Node(1).CreateTopic(ctx, "t", topic)
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t"})
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		interruptTwoRemovals(t, c)
		c.Stop(1)
		cfg := replication.RecoverConfig{Lost: []uint64{2, 3}, Execute: true}
		_, err = replication.Recover(ctx, c.PowerOn(1), cfg)
		require.ErrorContains(t, err, "node 4 may have more recent data")

		c.Stop(4)
		for _, node := range []int{1, 4} {
			found, err := replication.Recover(ctx, c.PowerOn(node), replication.RecoverConfig{Lost: cfg.Lost})
			require.NoError(t, err)
			cfg.Others = append(cfg.Others, found.Report)
		}
		for _, node := range []int{1, 4} {
			_, err := replication.Recover(ctx, c.PowerOn(node), cfg)
			require.NoError(t, err)
		}
		c.Start(1, 4)
		require.Len(t, readAll(t, c.Node(4), "t", 1), 1)
		_, err = c.Node(4).CreateTopic(ctx, "u", topic)
		require.NoError(t, err)
	})
}

// Node 2 is removed, but keeps its vote because node 3 is down.
func TestRecoverCountsTheVoteOfARemovedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := drainTwoOfThree(t), t.Context()
		c.Kill(3)
		require.NoError(t, removeUnchecked(ctx, c.first, 2))
		c.Stop(1)
		recoverWithout := func(lost ...uint64) error {
			_, err := replication.Recover(ctx, c.PowerOn(1), replication.RecoverConfig{Lost: lost, Execute: true})
			return err
		}
		err := recoverWithout(3)
		require.ErrorContains(t, err, "nodes 1 and 2 form a quorum")
		require.ErrorContains(t, err, "node 2 was removed and cannot restart")
		require.ErrorContains(t, recoverWithout(2), "nodes 1 and 3 form a quorum")
		require.ErrorContains(t, recoverWithout(2, 3), "node 2 is not lost")
		c.Stop(2)
		require.NoError(t, recoverWithout(2, 3))
		c.Start(1)
	})
}

func TestConcurrentRemovalsKeepTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := drainTwoOfThree(t), t.Context()
		l := c.Node(1)
		removed := make(chan error, 1)
		go func() { removed <- l.RemoveNode(ctx, 2) }()
		require.NoError(t, l.RemoveNode(ctx, 3))
		require.NoError(t, <-removed)
		time.Sleep(30 * time.Second)
		c.Stop(2)
		c.Stop(3)
		time.Sleep(15 * time.Second)
		require.Empty(t, l.Alerts())
	})
}

func TestRemovalsKeepTheVoterWhoseDiskWorks(t *testing.T) {
	for _, name := range []string{"failed", "full", "hung", "hung and stays"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := newCluster(t, 1, leattest.WithoutLeakCheck()), t.Context()
				c.AddNode()
				c.AddNode()
				time.Sleep(8 * time.Second)
				l := c.Node(1)
				require.NoError(t, l.DrainNode(ctx, 2))
				require.NoError(t, l.DrainNode(ctx, 3))
				c.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
				switch name {
				case "failed":
					c.FailDisk(3)
				case "full":
					c.FillDisk(3)
				default:
					c.SlowDisk(3, time.Hour)
				}
				defer c.Kill(3)
				defer c.RepairDisk(3)
				time.Sleep(30 * time.Second)
				removed := make(chan error, 1)
				go func() { removed <- removeUnchecked(ctx, c.at(1), 2) }()
				if name != "hung and stays" {
					require.NoError(t, l.RemoveNode(ctx, 3))
				}
				require.NoError(t, <-removed)
				time.Sleep(30 * time.Second)
				require.NoError(t, l.Ready(ctx))
			})
		})
	}
}

// removeUnchecked removes a node as RemoveNode does if another node fails just after the check.
func removeUnchecked(ctx context.Context, by *cluster.Node, node base.NodeID) error {
	_, _, err := by.Core.ChangeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.RemoveBroker{Node: node}, nil
	})
	return err
}

func TestRemovalIsRefusedWhileTheQuorumNeedsTheNode(t *testing.T) {
	for _, name := range []string{"dead", "hung"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := newCluster(t, 1, leattest.WithoutLeakCheck()), t.Context()
				c.AddNode()
				c.AddNode()
				time.Sleep(8 * time.Second)
				l := c.Node(1)
				require.NoError(t, l.DrainNode(ctx, 2))
				if name == "dead" {
					c.Kill(3)
				} else {
					c.SlowDisk(3, time.Hour)
					defer c.RepairDisk(3)
				}
				for by := 1; by <= 2; by++ {
					err := c.Node(by).RemoveNode(ctx, 2)
					require.ErrorIs(t, err, leat.ErrTooFewNodes)
					require.ErrorContains(t, err, "decommission node 3")
				}
				require.NoError(t, c.Node(2).Ready(ctx))

				c.AddNode() // it can take the vote
				require.NoError(t, l.RemoveNode(ctx, 2))
				c.Stop(2)
				time.Sleep(15 * time.Second)
				require.NoError(t, l.Ready(ctx))
			})
		})
	}
}

func TestRemovalOverDistantLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := drainTwoOfThree(t)
		c.Network().SlowAll(faultnet.Conditions{Latency: 275 * time.Millisecond})
		time.Sleep(time.Minute)
		require.NoError(t, c.Node(1).RemoveNode(t.Context(), 2))
		require.Eventually(t, func() bool {
			return len(c.first.Core.Machine.Image().Shard(raftmeta.MetadataShard).Replicas) == 2
		}, 2*time.Minute, time.Second)
	})
}

// Node 2 is not among the seeds of node 1, and stays the controller because node 3 is isolated.
func TestRemovedControllerStaysReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := drainTwoOfThree(t), t.Context()
		meta := func() *raftmeta.Shard { return c.first.Core.Machine.Image().Shard(raftmeta.MetadataShard) }
		r, _ := meta().On(2)
		require.NoError(t, c.first.Core.MetaShard().Transfer(ctx, r.ID, nil))
		c.Network().Isolate(simcluster.HostName(3))
		require.NoError(t, removeUnchecked(ctx, c.first, 2))
		time.Sleep(30 * time.Second)
		require.True(t, c.first.Core.Machine.Image().Broker(1).Live())
		c.Network().Heal()
		require.Eventually(t, func() bool { return len(meta().Replicas) == 2 }, time.Minute, time.Second)
	})
}

// Node 2 reaches both other voters, which do not reach each other.
func TestRemovalIsRefusedWhileTheNodeBridgesACutLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := drainTwoOfThree(t), t.Context()
		r, _ := c.first.Core.Machine.Image().Shard(raftmeta.MetadataShard).On(2)
		require.NoError(t, c.first.Core.MetaShard().Transfer(ctx, r.ID, nil))
		c.Network().Cut(simcluster.HostName(1), simcluster.HostName(3))
		time.Sleep(30 * time.Second)
		err := c.Node(2).RemoveNode(ctx, 2)
		require.ErrorIs(t, err, leat.ErrTooFewNodes)
		require.ErrorContains(t, err, "node 3: its link to node 1 is cut, or has failed recently")

		c.Network().Heal()
		time.Sleep(time.Minute)
		require.NoError(t, c.Node(2).RemoveNode(ctx, 2))
	})
}

// With one of four voters dead, the quorum can spare either of two nodes, but not both.
func TestConcurrentRemovalsAreCheckedInTurn(t *testing.T) {
	for name, by := range map[string]int{"through one node": 1, "through two nodes": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := newCluster(t, 4), t.Context()
				c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
				l := c.Node(1)
				require.NoError(t, l.SetDefaultReplicationFactor(ctx, 1))
				require.NoError(t, l.DrainNode(ctx, 2))
				require.NoError(t, l.DrainNode(ctx, 3))
				c.Kill(4)
				time.Sleep(15 * time.Second)
				require.ErrorIs(t, c.Node(by).RemoveNode(ctx, 3), leat.ErrTooFewNodes, "node 2 may be removed at any moment")
				removed := make(chan error, 1)
				go func() { removed <- l.RemoveNode(ctx, 2) }()
				errs := []error{c.Node(by).RemoveNode(ctx, 3), <-removed}
				require.Contains(t, errs, nil)
				require.ErrorIs(t, errors.Join(errs...), leat.ErrTooFewNodes)
			})
		})
	}
}

// Nodes without replicas can be removed without a drain.
func TestRemovalAllowsForUndrainedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 4), t.Context()
		l := c.Node(1)
		c.Kill(4)
		time.Sleep(15 * time.Second)
		require.ErrorContains(t, l.RemoveNode(ctx, 2), "nodes [1] have no replicas")
		require.NoError(t, l.DrainNode(ctx, 3))
		require.ErrorContains(t, l.RemoveNode(ctx, 2), "nodes [1 3] have no replicas")
		require.NoError(t, l.RemoveNode(ctx, 3))
	})
}

// A node is drained or removed while the check of another removal waits for an unreachable voter.
func TestRemovalSeesChangesDuringItsProbes(t *testing.T) {
	for _, name := range []string{"drained", "removed"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := newCluster(t, 4), t.Context()
				c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
				var others []int
				lead := int(c.at(1).Core.Leaders.Get(raftmeta.MetadataShard).Node)
				for id := 1; id <= 4; id++ {
					if id != lead {
						others = append(others, id)
					}
				}
				l, lower, higher := c.Node(lead), uint64(others[0]), uint64(others[1])
				require.NoError(t, l.DrainNode(ctx, higher))
				c.Isolate(others[2])
				removed := make(chan error, 1)
				go func() { removed <- c.Node(others[1]).RemoveNode(ctx, higher) }()
				time.Sleep(100 * time.Millisecond)
				if name == "drained" {
					require.NoError(t, l.DrainNode(ctx, lower))
				} else {
					require.NoError(t, removeUnchecked(ctx, c.at(lead), base.NodeID(lower)))
				}
				require.ErrorIs(t, <-removed, leat.ErrTooFewNodes)
			})
		})
	}
}
