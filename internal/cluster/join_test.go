package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// manualClock is a clock whose only timer is fired by the test.
type manualClock struct {
	base.SystemClock
	fire, set chan time.Time
}

func (m manualClock) NewTimer(d time.Duration) base.Timer { m.Reset(d); return m }

func (m manualClock) C() <-chan time.Time { return m.fire }

func (m manualClock) Stop() bool { return true }

func (m manualClock) Reset(d time.Duration) bool { m.set <- time.Time{}.Add(d); return true }

// A directory's age is incremented and announced every minute.
func TestAgeGrowsEachMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2)
		one, two := c.Nodes[0], c.Nodes[1]
		clock := manualClock{fire: make(chan time.Time), set: make(chan time.Time)}
		c1 := core.New(nil, local.Machine{Store: one.Core.Store, Clock: clock, Logger: one.Core.Logger}, one.Core.Config)
		c1.Transport = one.Core.Transport
		j := join.New(c1)
		require.NoError(t, j.Load())
		var loop sync.WaitGroup
		loop.Go(j.Ages.AdvanceLoop)
		before := j.Ages.Own().Age
		for i := range uint64(3) {
			require.Equal(t, join.AgeInterval, (<-clock.set).Sub(time.Time{}))
			if i > 0 { // the first increment may predate the other node's join
				require.Equal(t, before+i, two.Parts.Joiner.Ages.Known(1).Age)
			}
			clock.fire <- time.Time{}
		}
		<-clock.set
		c1.Cancel()
		loop.Wait()
	})
}

// Every increment is announced to the peers, which persist it with their own next increment.
func TestAgeIsAnnouncedAndPersisted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2)
		one, two := c.Nodes[0], c.Nodes[1]
		require.NoError(t, one.Parts.Joiner.Ages.Advance(t.Context(), false))
		own := one.Parts.Joiner.Ages.Own()
		require.Equal(t, own, two.Parts.Joiner.Ages.Known(1))
		require.NoError(t, two.Parts.Joiner.Ages.Advance(t.Context(), false))
		again := join.New(core.New(nil, local.Machine{Store: two.Core.Store, Logger: two.Core.Logger}, two.Core.Config))
		require.NoError(t, again.Load())
		require.Equal(t, own, again.Ages.Known(1))

		// A new directory starts above the previous one's age, whose last increments some peers may
		// have missed.
		replaceDirectory(t, one.Parts.Joiner)
		fresh := one.Parts.Joiner.Ages.Own()
		require.Zero(t, fresh.Age)
		require.False(t, own.Outdates(fresh))
		require.NoError(t, one.Parts.Joiner.Ages.Advance(t.Context(), true))
		require.True(t, two.Parts.Joiner.Ages.Known(1).Outdates(own))
		require.Greater(t, one.Parts.Joiner.Ages.Own().Age, own.Age+join.NewDirectoryAgeGap)
	})
}

// A replaced node that still runs must not make the directory of its successor stale.
func TestOnlyRegisteredDirectoryPassesAgeOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2)
		one, two := c.Nodes[0].Parts.Joiner, c.Nodes[1].Parts.Joiner
		other := two.Ages.Known(1)
		other.Directory, other.Age = identity.NewDirectory(), other.Age+join.NewDirectoryAgeGap
		predecessor := two.Ages.Learn(1, other)
		require.NoError(t, one.Ages.Advance(t.Context(), false))
		require.True(t, two.Ages.Known(1).Outdates(predecessor))

		synctest.Wait()
		replaceDirectory(t, one) // with one that is not registered
		require.NoError(t, one.Ages.Advance(t.Context(), true))
		other.Directory, other.Age = identity.NewDirectory(), two.Ages.Known(1).Age+join.NewDirectoryAgeGap
		successor := two.Ages.Learn(1, other)
		require.NoError(t, one.Ages.Advance(t.Context(), false))
		require.ErrorContains(t, one.Ages.Advance(t.Context(), true), "stale")
		require.Equal(t, successor, two.Ages.Known(1))
		require.True(t, successor.Outdates(one.Ages.Own()))
	})
}

// A node rejoins although all peers that it knows were replaced while it was down, because the new
// peers contact it.
func TestRestartAfterAllKnownPeersReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 1)
		two := c.Add()
		clustertest.AwaitImage(t, c.Nodes[two], func(img *raftmeta.Image) bool { return len(img.Shard(raftmeta.MetadataShard).Voters()) == 2 })
		c.Stop(two)
		s, err := store.Open(db.Options{Dir: "/leat", FS: c.Disks[two]})
		require.NoError(t, err)
		require.NoError(t, s.Update(func(tx *store.Tx) error {
			return tx.Set(identity.PeersSetting, []byte(`[{"node":8,"raft_addr":"node8:7001"},{"node":9,"raft_addr":"node9:7001"}]`))
		}))
		require.NoError(t, s.Close())
		c.Configs[two].Seeds = map[uint64]string{8: "node8:7001"}
		require.NoError(t, c.Start(two))
	})
}

// The only voter restarts after it has registered a node that never received the response. That node
// belongs to no cluster, so it cannot confirm the voter's directory.
func TestOnlyVoterRestartsDuringJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 1)
		one := c.Nodes[0]
		joiner := one.Parts.Joiner.Registration("")
		joiner.Node, joiner.RaftAddr, joiner.ClientAddr = 2, "node2:7001", "node2:9092"
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := one.Parts.Joiner.ServeJoin(ctx, join.Request{Broker: joiner})
		require.NoError(t, err)
		for one.Parts.Joiner.NodesKnown() != 2 {
			require.NoError(t, ctx.Err())
			time.Sleep(time.Millisecond)
		}
		c.Stop(0)
		require.NoError(t, c.Start(0))

		two := c.Add()
		clustertest.AwaitImage(t, c.Nodes[two], func(img *raftmeta.Image) bool { return len(img.Shard(raftmeta.MetadataShard).Voters()) == 2 })
	})
}

// Three unfinished joins do not make two voters wait for a majority of five nodes.
func TestVotersRestartDuringJoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2)
		for id := base.NodeID(3); id <= 5; id++ {
			joiner := c.Nodes[0].Parts.Joiner.Registration("")
			joiner.Node, joiner.RaftAddr, joiner.ClientAddr = id, fmt.Sprintf("node%d:7001", id), fmt.Sprintf("node%d:9092", id)
			_, err := c.Nodes[0].Parts.Joiner.ServeJoin(t.Context(), join.Request{Broker: joiner})
			require.NoError(t, err)
		}
		for i, n := range c.Nodes {
			require.Eventually(t, func() bool { return n.Parts.Joiner.NodesKnown() == 5 }, 30*time.Second, time.Millisecond)
			require.Equal(t, 1, n.Parts.Joiner.PeersNeeded(), "node %d still needs the other voter", i+1)
		}
		c.Stop(0)
		c.Stop(1)
		second := make(chan error)
		go func() { second <- c.Start(1) }()
		require.NoError(t, errors.Join(c.Start(0), <-second))
	})
}

// A joining node learns the controller's replica id from Raft before the metadata maps it to a
// node.
func TestJoinedNodeKnowsController(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 1)
		i := c.Add()
		controller := func() base.NodeID {
			t.Helper()
			v, err := c.Nodes[i].View()
			require.NoError(t, err)
			node, _ := v.Leader(raftmeta.MetadataShard)
			return node
		}
		require.Equal(t, base.NodeID(1), controller())
		c.Stop(i)
		require.NoError(t, c.Start(i))
		// If the second node already had a vote, its restart has ended the quorum, and either node can win the election.
		require.Contains(t, []base.NodeID{1, 2}, controller())
	})
}

// A node that was removed while down learns that from the current members, although the nodes that
// it knew when it joined have been replaced.
func TestRemovedNodeLearnsRemovalFromNewPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 1)
		two, three := c.Add(), c.Add()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		awaitVoters := func(n int) {
			t.Helper()
			clustertest.AwaitImage(t, c.Nodes[three], func(img *raftmeta.Image) bool {
				meta := img.Shard(raftmeta.MetadataShard)
				if meta == nil || meta.Moving() || len(meta.Replicas) != n {
					return false
				}
				for _, r := range meta.Replicas {
					if r.State != raftmeta.ReplicaVoter {
						return false
					}
				}
				return true
			})
		}
		awaitVoters(3) // so that one can be down
		c.Stop(two)
		for _, node := range []uint64{2, 1} {
			require.NoError(t, c.Nodes[three].SetDraining(ctx, node, true))
			require.NoError(t, c.Nodes[three].AwaitDrained(ctx, node))
			require.NoError(t, c.Nodes[three].RemoveNode(ctx, node))
		}
		awaitVoters(1)
		c.Stop(0)
		require.ErrorIs(t, c.Start(two), engine.ErrNodeRemoved)
	})
}

// An earlier release would run the replica that the stored identity names, even if that was removed.
func TestOpenSavesReplacedMetaReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3, func(cfg *core.Config) { cfg.ReplaceAfter = 2 * cfg.SessionTimeout })
		c.Add()
		old := c.Nodes[1].Parts.Joiner.MetaReplica()
		c.Stop(1)
		var replica raftmeta.Replica
		require.Eventually(t, func() bool {
			s := c.Nodes[0].Core.Machine.Image().Shard(raftmeta.MetadataShard)
			replica, _ = s.On(2)
			return replica.ID > old && !s.Moving()
		}, time.Minute, 100*time.Millisecond)
		require.NoError(t, c.Start(1))
		v, _, err := c.Nodes[1].Core.Store.Get(identity.Setting)
		require.NoError(t, err)
		saved, err := identity.Parse(v)
		require.NoError(t, err)
		require.Equal(t, replica.ID, saved.Replica)
	})
}

// replaceDirectory gives a node the id of a new directory.
func replaceDirectory(t *testing.T, j *join.Joiner) {
	require.NoError(t, j.UpdateIdentity(func(n *identity.Identity) { n.Directory = identity.NewDirectory() }))
}
