package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// manualClock is a clock whose only timer is fired by the test.
type manualClock struct {
	base.SystemClock
	fire, set chan time.Time
}

func (m manualClock) NewTimer(d time.Duration) base.Timer { m.Reset(d); return m }
func (m manualClock) C() <-chan time.Time                 { return m.fire }
func (m manualClock) Stop() bool                          { return true }
func (m manualClock) Reset(d time.Duration) bool          { m.set <- time.Time{}.Add(d); return true }

// A directory's age is incremented and announced every minute.
func TestAgeGrowsEachMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 2)
		one, two := c.nodes[0], c.nodes[1]
		clock := manualClock{fire: make(chan time.Time), set: make(chan time.Time)}
		n := &Node{self: 1, store: one.store, transport: one.transport, logger: one.logger, cfg: one.cfg, clock: clock, identity: one.identity}
		n.ages.c = n
		require.NoError(t, n.ages.load())
		n.failing = t.Context()
		n.ctx, n.cancel = context.WithCancel(t.Context())
		n.wg.Go(n.ages.advanceLoop)
		before := n.ages.own().Age
		for i := range uint64(3) {
			require.Equal(t, ageInterval, (<-clock.set).Sub(time.Time{}))
			if i > 0 { // the first increment may predate the other node's join
				require.Equal(t, before+i, two.ages.knownAge(1).Age)
			}
			clock.fire <- time.Time{}
		}
		<-clock.set
		n.cancel()
		n.wg.Wait()
	})
}

// Every increment is announced to the peers, which persist it with their own next increment.
func TestAgeIsAnnouncedAndPersisted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 2)
		one, two := c.nodes[0], c.nodes[1]
		require.NoError(t, one.ages.advance(t.Context(), false))
		own := one.ages.own()
		require.Equal(t, own, two.ages.knownAge(1))
		require.NoError(t, two.ages.advance(t.Context(), false))
		again := &Node{self: 2, store: two.store}
		again.ages.c = again
		require.NoError(t, again.ages.load())
		require.Equal(t, own, again.ages.knownAge(1))

		// A new directory starts above the previous one's age, whose last increments some peers may
		// have missed.
		one.mu.Lock()
		one.identity.Directory = identity.NewDirectory()
		one.mu.Unlock()
		fresh := one.ages.own()
		require.Zero(t, fresh.Age)
		require.False(t, own.outdates(fresh))
		require.NoError(t, one.ages.advance(t.Context(), false))
		require.True(t, two.ages.knownAge(1).outdates(own))
		require.Greater(t, one.ages.own().Age, own.Age+newDirectoryAgeGap)
	})
}

// A node rejoins although all peers that it knows were replaced while it was down, because the new
// peers contact it.
func TestRestartAfterAllKnownPeersReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 1)
		two := c.add()
		awaitImage(t, c.nodes[two], func(img *raftmeta.Image) bool { return len(img.Shard(raftmeta.MetadataShard).Voters()) == 2 })
		c.stop(two)
		s, err := store.Open(store.Options{Dir: "/leat", FS: c.disks[two]})
		require.NoError(t, err)
		require.NoError(t, s.Update(func(tx *store.Tx) error {
			return tx.Set(identity.PeersSetting, []byte(`[{"node":8,"raft_addr":"node8:7001"},{"node":9,"raft_addr":"node9:7001"}]`))
		}))
		require.NoError(t, s.Close())
		c.cfgs[two].Seeds = map[uint64]string{8: "node8:7001"}
		require.NoError(t, c.open(two))
	})
}

// The only voter restarts after it has registered a node that never received the response. That node
// belongs to no cluster, so it cannot confirm the voter's directory.
func TestOnlyVoterRestartsDuringJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 1)
		one := c.nodes[0]
		joiner := one.registration("")
		joiner.Node, joiner.RaftAddr, joiner.ClientAddr = 2, "node2:7001", "node2:9092"
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := one.boot.serveJoin(ctx, joinRequest{Broker: joiner})
		require.NoError(t, err)
		for one.nodesKnown() != 2 {
			require.NoError(t, ctx.Err())
			time.Sleep(time.Millisecond)
		}
		c.stop(0)
		require.NoError(t, c.open(0))

		two := c.add()
		awaitImage(t, c.nodes[two], func(img *raftmeta.Image) bool { return len(img.Shard(raftmeta.MetadataShard).Voters()) == 2 })
	})
}

// Three unfinished joins do not make two voters wait for a majority of five nodes.
func TestVotersRestartDuringJoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 2)
		for id := base.NodeID(3); id <= 5; id++ {
			joiner := c.nodes[0].registration("")
			joiner.Node, joiner.RaftAddr, joiner.ClientAddr = id, fmt.Sprintf("node%d:7001", id), fmt.Sprintf("node%d:9092", id)
			_, err := c.nodes[0].boot.serveJoin(t.Context(), joinRequest{Broker: joiner})
			require.NoError(t, err)
		}
		for i, n := range c.nodes {
			require.Eventually(t, func() bool { return n.nodesKnown() == 5 }, 30*time.Second, time.Millisecond)
			require.Equal(t, 1, n.peersNeeded(), "node %d still needs the other voter", i+1)
		}
		c.stop(0)
		c.stop(1)
		second := make(chan error)
		go func() { second <- c.open(1) }()
		require.NoError(t, errors.Join(c.open(0), <-second))
	})
}
