package multiraft

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// followersOf returns the other members, and their replica ids.
func (c *cluster) followersOf(leader *member) (members []*member, ids []base.ReplicaID) {
	for _, m := range c.nodes {
		if m != leader {
			members, ids = append(members, m), append(ids, base.ReplicaID(m.id))
		}
	}
	return members, ids
}

func TestSuspectElectsSuccessor(t *testing.T) {
	t.Parallel()
	// Followers are numbered in the order of succession. The election timeout is 10 ticks.
	for _, tt := range []struct {
		name     string
		replicas int
		behind   []int // followers that lack the last entry
		barred   []int // followers that are not successors
		unaware  []int // followers that do not suspect the leader, like an earlier release
		winner   int
		ticks    float64
	}{
		{name: "three replicas", replicas: 3, winner: 0, ticks: 0.25},
		{name: "first is behind", replicas: 3, behind: []int{0}, winner: 1, ticks: 0.75},
		{name: "first may not lead", replicas: 3, barred: []int{0}, winner: 1, ticks: 0.25},
		{name: "second is unaware", replicas: 3, behind: []int{1}, unaware: []int{1}, winner: 0, ticks: 11.25},
		{name: "five replicas, two behind", replicas: 5, behind: []int{0, 1}, winner: 2, ticks: 1.25},
		{name: "five replicas, one unaware", replicas: 5, unaware: []int{0}, winner: 1, ticks: 0.75},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const proposeTimeout = 50 * testTick
				c := newDataCluster(t, tt.replicas, func(c *Config) { c.ProposeTimeout = proposeTimeout })
				c.createPartition(100)
				time.Sleep(proposeTimeout) // a deadline counted from tick 0 has now passed
				leader := c.dataLeader()
				_, term, _ := leader.data.Leader()
				followers, ids := c.followersOf(leader)
				for _, i := range tt.behind {
					followers[i].intercept(func(m *pb.Message) bool { return m.Type != pb.Replicate || m.Term > term })
				}
				c.produce(100, 0, 1, 10)
				time.Sleep(time.Microsecond) // so that no slot coincides with a tick
				leader.close()
				synctest.Wait()

				var successors []base.ReplicaID
				for i, id := range ids {
					if !slices.Contains(tt.barred, i) {
						successors = append(successors, id)
					}
				}
				for i, m := range followers {
					if !slices.Contains(tt.unaware, i) {
						m.data.Suspect(base.ReplicaID(leader.id), leader.id, successors)
					}
				}
				time.Sleep(time.Duration(tt.ticks * float64(testTick)))
				synctest.Wait()
				requireLeader := func() {
					t.Helper()
					for _, m := range followers {
						id, now, _ := m.data.Leader()
						require.Equal(t, ids[tt.winner], id, "leader on node %d", m.id)
						require.Equal(t, term+1, now, "term on node %d", m.id)
					}
				}
				requireLeader()

				// A proposal made before the next real tick keeps its deadline after that tick.
				c.net.SlowAll(faultnet.Conditions{Latency: 2 * testTick})
				require.NoError(t, followers[tt.winner].data.CreatePartition(t.Context(), 101))
				time.Sleep(30 * testTick)
				requireLeader()
				followers[tt.winner].requireBatches(100, 1)
			})
		})
	}
}

func TestSuspectKeepsLiveLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(100)
		time.Sleep(5 * testTick)
		leader := c.dataLeader()
		_, term, _ := leader.data.Leader()
		followers, ids := c.followersOf(leader)
		var preVotes atomic.Int64
		followers[1].intercept(func(m *pb.Message) bool {
			if m.Type == pb.RequestPreVote {
				preVotes.Add(1)
			}
			return true
		})
		suspect := func() {
			for range 8 { // once for each connection that ends
				for _, m := range followers {
					m.data.Suspect(base.ReplicaID(leader.id), leader.id, ids)
				}
			}
		}
		preVotesIn := func(ticks time.Duration) int {
			time.Sleep(ticks * testTick)
			return int(preVotes.Swap(0))
		}
		suspect()
		require.Zero(t, preVotesIn(20), "the leader is connected to both followers")

		a, b := fmt.Sprint("node", leader.id), fmt.Sprint("node", followers[0].id)
		c.net.Reject(a, b)
		c.net.Reject(b, a)
		c.net.Reset(a, b)
		synctest.Wait()
		suspect()
		// Each of the 20 slots yields one pre-vote, and the ticks that are left over may yield another.
		require.InDelta(t, 30, preVotesIn(21), 10)
		require.LessOrEqual(t, preVotesIn(40), 5, "only the election timeout is left")

		c.net.Heal()
		c.produce(100, 0, 1, 10)
		for _, m := range c.nodes {
			waitFor(t, "the leader", func() bool { _, _, ok := m.data.Leader(); return ok })
			id, now, _ := m.data.Leader()
			require.Equal(t, base.ReplicaID(leader.id), id)
			require.Equal(t, term, now)
		}
	})
}

func TestTransferEndsWhenTargetIsSuspected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(100)
		former := c.dataLeader()
		followers, ids := c.followersOf(former)
		target, ended := followers[0], make(chan error, 1)
		go func() { ended <- former.data.Transfer(t.Context(), ids[0], nil) }()
		for synctest.Wait(); !target.data.IsLeader(); synctest.Wait() {
			time.Sleep(testTick / 100)
		}
		target.close()
		synctest.Wait()
		survivors, successors := c.followersOf(target)
		for _, m := range survivors {
			m.data.Suspect(ids[0], target.id, successors)
		}
		began := time.Now()
		require.ErrorIs(t, <-ended, ErrNotReady)
		c.produce(100, 0, 1, 10)
		require.Less(t, time.Since(began), 3*testTick)
	})
}
