package degraded

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// slowAllDisks slows every disk, keeps all of them busy, and waits until the timeouts are stretched.
func (c *cluster) slowAllDisks(fsync time.Duration) (repair func()) {
	p, err := c.Node(c.leader).NewProducer()
	require.NoError(c.t, err)
	_, err = c.Node(c.leader).CreateTopic(c.ctx, "load", leat.TopicConfig{})
	require.NoError(c.t, err)
	for node := 1; node <= 3; node++ {
		c.SlowDisk(node, fsync)
	}
	c.repeat(fsync/2, func() { p.Produce(c.ctx, leat.Record{Topic: "load"}, func(leat.RecordMetadata, error) {}) })
	for node := 1; node <= 3; node++ {
		c.await(time.Minute, "the alerts", func() bool { return strings.Count(c.alerts(node), "slow disk") == 3 })
	}
	return func() {
		for node := 1; node <= 3; node++ {
			c.RepairDisk(node)
		}
	}
}

func oneShard(c *replication.Config) { c.ShardsPerFactor = 1 }

func TestUpdateKeepsItsTurnWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.slowAllDisks(700 * time.Millisecond)()
		var updates sync.WaitGroup
		for node := 1; node <= 3; node++ {
			rows, err := c.Node(node).Table(c.ctx, "rows")
			require.NoError(t, err)
			updates.Go(func() {
				assert.NoError(t, c.Node(node).Update(c.ctx, func(tx *leat.Tx) error {
					_, _, err := tx.Get(rows, []byte("k"))
					assert.NoError(t, err, "the turn ended during the read")
					return errors.Join(err, tx.Put(rows, []byte("k"), []byte("v")))
				}))
			})
		}
		updates.Wait()
	}, oneShard)
}

func TestRemoteWorkerGetsFirstDeliveryWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		attempts := make(chan int, 1)
		c.tasks.Go(func() {
			_ = c.Node(c.second).Work(c.ctx, "work", []string{"in"}, func(_ context.Context, j *leat.Job) error { // ends with the test
				select {
				case attempts <- j.Attempt:
				default:
				}
				return nil
			})
		})
		time.Sleep(time.Second)
		defer c.slowAllDisks(3 * time.Second)() // two fsyncs outlast rpc.Timeout
		require.Equal(t, 1, c.pass(c.leader, attempts))
	}, oneShard)
}

func TestLeadersStayWhenAllFsyncsTakeSeconds(t *testing.T) {
	for _, fsync := range []time.Duration{3 * time.Second, 8 * time.Second} {
		t.Run(fsync.String(), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				before := c.Node(c.second).Metrics().Cluster.LeaderChanges
				defer c.slowAllDisks(fsync)()
				time.Sleep(2 * fsync) // until a probe has ended, the disks may be hung
				require.Less(t, c.update(c.second), 8*fsync)
				after := c.Node(c.second).Metrics().Cluster
				require.Equal(t, before, after.LeaderChanges)
				require.Zero(t, after.OfflinePartitions)
			}, oneShard)
		})
	}
}

// holdTurn returns once an Update on a node has the turn for the shared row. That Update then waits for the end of the test.
func (c *cluster) holdTurn(node int) {
	l, holding, attempts := c.Node(node), make(chan struct{}), 0
	rows, err := l.Table(c.ctx, "rows")
	require.NoError(c.t, err)
	c.tasks.Go(func() {
		assert.Error(c.t, l.Update(c.ctx, func(tx *leat.Tx) error {
			_, _, err := tx.Get(rows, []byte("k"))
			if attempts++; attempts == 2 {
				close(holding)
				<-c.ctx.Done()
				return c.ctx.Err()
			}
			c.update(c.leader) // the conflict
			return errors.Join(err, tx.Put(rows, []byte("k"), []byte("v")))
		}))
	})
	<-holding
}

func TestStretchedTurnEndsAfterTheDisksRecover(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		repair := c.slowAllDisks(700 * time.Millisecond)
		c.holdTurn(c.third)
		repair()
		c.Isolate(c.third)
		defer c.Rejoin(c.third)
		took := c.update(c.second)
		require.Greater(t, took, time.Second, "the turn was held")
		require.Less(t, took, 15*time.Second)
	}, oneShard)
}

func TestTurnOutlastsACommitWhenAllFsyncsTakeSeconds(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.slowAllDisks(3 * time.Second)()
		c.holdTurn(c.third)
		require.Greater(t, c.update(c.second), 90*time.Second, "a commit in several shards takes a minute")
	}, oneShard)
}

func TestNewTransactionalIDNeedsNoFence(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l := c.Node(c.leader)
		_, err := l.CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 2, Spread: true})
		require.NoError(t, err)
		update := func() {
			assert.NoError(t, l.Update(c.ctx, func(tx *leat.Tx) error {
				var errs []error
				for key := range byte(8) {
					errs = append(errs, tx.Produce(leat.Record{Topic: "spread", Key: []byte{key}}))
				}
				return errors.Join(errs...)
			}))
		}
		update()
		time.Sleep(time.Second)
		defer c.slowAllDisks(700 * time.Millisecond)()
		began := time.Now()
		var updates sync.WaitGroup
		for range 3 {
			updates.Go(update)
		}
		updates.Wait()
		require.Less(t, time.Since(began), 18*time.Second, "12 s, and over 21 s if each load fences")
		require.EqualValues(t, 4, l.Metrics().Cluster.TwoPhaseCommits)
	}, func(c *replication.Config) { c.ShardsPerFactor = 2 })
}

func TestFollowerChangesMetadataWhenAllFsyncsTakeSeconds(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const fsync = 6 * time.Second // outlasts rpc.Timeout
		defer c.slowAllDisks(fsync)()
		time.Sleep(2 * fsync) // until a probe has ended, the disks may be hung
		_, err := c.Node(c.follower()).CreateTopic(c.ctx, "new", leat.TopicConfig{})
		require.NoError(t, err)
	}, oneShard)
}

func TestSlowDiskCompletesTheQuorumAfterAKill(t *testing.T) {
	testenv.SoakOnly(t, "the number of split votes is random")
	run(t, func(t *testing.T, c *cluster) {
		const fsync = 6 * time.Second
		controller := 1
		for !c.Node(controller).Metrics().Cluster.Controller {
			controller++
		}
		slow, fast := controller%3+1, (controller+1)%3+1
		defer c.RepairDisk(slow)
		c.SlowDisk(slow, fsync)
		c.update(fast)
		time.Sleep(4 * fsync)
		c.Crash(100, controller)
		require.Less(t, c.update(fast), 5*time.Minute)
	}, oneShard)
}

func TestLeadershipReturnsOnlyAfterAllSlowDisksRecover(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		repair := c.slowAllDisks(700 * time.Millisecond)
		defer repair()
		c.Isolate(c.leader)
		c.update(c.second)
		c.Rejoin(c.leader)
		time.Sleep(40 * time.Second)
		require.Contains(t, []int{c.second, c.third}, c.Leader("rows", 0))
		repair()
		c.await(2*time.Minute, "the return", func() bool { return c.Leader("rows", 0) == c.leader })
	}, oneShard)
}

func TestLeaderWithoutAListenerStepsAsideWhenAllDisksAreSlow(t *testing.T) {
	const hidden = 3
	run(t, func(t *testing.T, c *cluster) {
		defer c.slowAllDisks(300 * time.Millisecond)()
		lagging := c.leader%2 + 1
		c.Isolate(lagging)
		c.update(c.leader)
		c.Isolate(c.leader)
		c.Rejoin(lagging) // which cannot win
		c.update(hidden)
		c.Rejoin(c.leader)
		c.await(time.Minute, "the transfer", func() bool { return c.Leader("rows", 0) != hidden })
	}, oneShard, func(c *replication.Config) {
		if c.NodeID != hidden {
			c.Listeners = []replication.KafkaListener{{Name: "outside", Addr: fmt.Sprintf("node%d:9094", c.NodeID)}}
		}
	})
}
