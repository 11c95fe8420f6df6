package degraded

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// process runs Process on two nodes, of which the first owns the partition. The channel receives the node of each call.
func (c *cluster) process(owner, other int, options ...leat.GroupOption) <-chan int {
	handled := make(chan int, 100)
	for _, node := range []int{owner, other} {
		l, options := c.Node(node), append(options, leat.StartAt(leat.Earliest))
		c.tasks.Go(func() {
			err := l.Process(c.ctx, "g", []string{"in"}, func(*leat.Tx, leat.Record) error { handled <- node; return nil }, options...)
			if c.ctx.Err() == nil && !c.Killed(l) && (node != c.cutOff || !errors.Is(err, leat.ErrGroupNotAvailable) && !errors.Is(err, leat.ErrStorageFailed)) {
				c.t.Errorf("Process on node %d: %v", node, err)
			}
		})
		require.Equal(c.t, owner, c.pass(other, handled))
		time.Sleep(3 * time.Second)
	}
	return handled
}

func TestPartitionsLeaveAFailedNode(t *testing.T) {
	for name, tc := range map[string]struct {
		fail  func(c *cluster, node int)
		limit time.Duration
	}{
		"hung disk": {func(c *cluster, node int) { c.SlowDisk(node, hung) }, 15 * time.Second},
		"killed":    {func(c *cluster, node int) { c.Crash(100, node) }, 12 * time.Second},
		"restarted": {func(c *cluster, node int) { c.Crash(100, node); c.Start(node) }, 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				defer c.RepairDisk(c.third)
				handled := c.process(c.third, c.second)
				tc.fail(c, c.third)
				t.Log("the partition has moved after", c.await(tc.limit, "the move", func() bool { return c.pass(c.second, handled) == c.second }))
			})
		})
	}
}

func TestRaisedSessionTimeoutOutlastsTheNode(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		handled := c.process(c.third, c.second, leat.WithSessionTimeout(50*time.Second))
		c.Crash(100, c.third)
		began := time.Now()
		require.Equal(t, c.second, c.pass(c.second, handled))
		require.Greater(t, time.Since(began), 40*time.Second)
	})
}

func TestSlowFollowerDoesNotHoldASharedRow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var healthy, sick atomic.Int64
		for node, commits := range map[int]*atomic.Int64{c.leader: &healthy, c.second: &healthy, c.third: &sick} {
			c.repeat(50*time.Millisecond, func() { c.update(node); commits.Add(1) })
		}
		measure := func() int64 {
			healthy.Store(0)
			sick.Store(0)
			time.Sleep(3 * time.Second)
			return healthy.Load()
		}
		before := measure()
		c.SlowDisk(c.third, 500*time.Millisecond)
		time.Sleep(12 * time.Second)
		after := measure()
		t.Logf("%d %% of the rate", 100*after/before)
		require.Greater(t, after, before/2)
		require.Positive(t, sick.Load())
	})
}

func TestSickNodeGetsOnlyJobsThatNoOtherTakes(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		handled := make(chan int, 100)
		work := func(node int) {
			c.tasks.Go(func() {
				err := c.Node(node).Work(c.ctx, "q", []string{"in"}, func(context.Context, *leat.Job) error { handled <- node; return nil })
				if c.ctx.Err() == nil {
					t.Errorf("Work on node %d: %v", node, err)
				}
			})
			time.Sleep(5 * time.Second)
		}
		work(c.third)
		c.SlowDisk(c.third, 200*time.Millisecond)
		c.update(c.leader)
		c.await(15*time.Second, "the alert", func() bool { return strings.Contains(c.alerts(c.third), "is sick") })
		require.Equal(t, c.third, c.pass(c.leader, handled))

		work(c.second)
		const jobs = 30
		taken := make(map[int]int)
		for range jobs {
			taken[c.pass(c.leader, handled)]++
			time.Sleep(400 * time.Millisecond)
		}
		require.LessOrEqual(t, taken[c.third], 1, "a periodic request may coincide with one job")
	})
}

func TestMemberThatClosedInAnOutageLeavesAfterIt(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		g, err := c.Node(c.third).JoinGroup(c.ctx, "g", []string{"in"}, leat.WithSessionTimeout(time.Minute))
		require.NoError(t, err)
		c.Isolate(c.third)
		time.Sleep(12 * time.Second) // no connection is left that would deliver the request late
		require.NoError(t, g.Close())
		c.Heal()
		c.await(15*time.Second, "leaving", func() bool {
			d, err := c.Node(c.second).DescribeGroup(c.ctx, "g")
			return err == nil && len(d.Members) == 0
		})
	})
}
