package degraded

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// failStorage fails a node's disk, and has the node notice that.
func (c *cluster) failStorage(node int) {
	c.FailDisk(node)
	c.t.Cleanup(func() { c.Crash(100, node) })
	_, err := c.Node(node%3+1).CreateTopic(c.ctx, "written", leat.TopicConfig{})
	assert.NoError(c.t, err)
}

func TestPartitionsLeaveANodeWhoseStorageHasFailed(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.cutOff = c.third
		handled := c.process(c.third, c.second)
		c.FillDisk(c.third)
		defer c.Crash(100, c.third)
		c.await(15*time.Second, "the move", func() bool { return c.pass(c.second, handled) == c.second })
	}, oneShard)
}

func TestDialedProcessOutlastsTheFailedStorageOfItsNode(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l, handled := c.DialLog(), make(chan int, 100) // it starts at node 1
		c.tasks.Go(func() {
			err := l.Process(c.ctx, "g", []string{"in"}, func(*leat.Tx, leat.Record) error { handled <- 0; return nil }, leat.StartAt(leat.Earliest))
			if c.ctx.Err() == nil {
				t.Errorf("Process has ended: %v", err)
			}
		})
		c.pass(2, handled)
		time.Sleep(4500 * time.Millisecond) // the next heartbeat precedes the move of the session
		c.FailDisk(1)
		defer c.Crash(100, 1)
		for range 2 {
			c.pass(2, handled)
			time.Sleep(10 * time.Second)
		}
	}, oneShard)
}

func TestDialedWritesThatMeetFailedStorageContinue(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l, calls := c.DialLog(), make(chan int, 100)
		p, err := l.NewProducer()
		require.NoError(t, err)
		fail := sync.OnceFunc(func() {
			time.Sleep(100 * time.Millisecond)
			c.failStorage(1)
		})
		c.tasks.Go(func() {
			err := l.Process(c.ctx, "g", []string{"in"}, func(*leat.Tx, leat.Record) error { fail(); calls <- 0; return nil }, leat.StartAt(leat.Earliest))
			if c.ctx.Err() == nil {
				t.Errorf("Process has ended: %v", err)
			}
		})
		c.pass(2, calls)
		_, err = p.ProduceSync(c.ctx, leat.Record{Topic: "in"})
		require.NoError(t, err)
		time.Sleep(20 * time.Second)
		require.NotEmpty(t, calls)
	}, oneShard)
}

func TestDialedProcessWaitsForAQuorumAfterItsNodeHasFailed(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l, calls := c.DialLog(), make(chan int, 100)
		fail := sync.OnceFunc(func() {
			time.Sleep(100 * time.Millisecond)
			c.failStorage(1)
			c.Isolate(3)
		})
		c.tasks.Go(func() {
			err := l.Process(c.ctx, "g", []string{"in"}, func(*leat.Tx, leat.Record) error { fail(); calls <- 0; return nil }, leat.StartAt(leat.Earliest))
			if c.ctx.Err() == nil {
				t.Errorf("Process has ended: %v", err)
			}
		})
		c.pass(2, calls)
		time.Sleep(50 * time.Second)
		c.Heal()
		c.pass(2, calls)
	}, oneShard)
}

func TestIdleReadersLearnOfFailedStorage(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		l, ended := c.Node(1), make(chan error, 3)
		fixture.Produce(t, l, "in", 0, "stored")
		idle := fixture.NewConsumer(t, l, leat.Assign("rows"))
		behind := fixture.NewConsumer(t, l, leat.Assign("in"))
		dialed := fixture.NewConsumer(t, c.DialLog(), leat.Assign("in"))
		next := func(from *leat.Consumer) string {
			records, err := from.Poll(c.ctx, 1)
			require.NoError(t, err)
			return string(records[0].Value)
		}
		next(dialed)
		rows, err := l.Table(c.ctx, "rows")
		require.NoError(t, err)
		c.tasks.Go(func() { ended <- fixture.OnlyError(idle.Poll(c.ctx, 1)) })
		c.tasks.Go(func() {
			ended <- l.Work(c.ctx, "q", []string{"in"}, func(context.Context, *leat.Job) error { return nil })
		})
		c.tasks.Go(func() {
			for _, err := range rows.Changes(c.ctx, leat.KeyRange{}, leat.TablePosition{}) {
				if err != nil {
					ended <- err
					return
				}
			}
		})
		time.Sleep(5 * time.Second)
		c.failStorage(1)
		c.await(5*time.Second, "the errors", func() bool { return len(ended) == cap(ended) })
		for range cap(ended) {
			require.ErrorIs(t, <-ended, leat.ErrStorageFailed)
		}
		require.Equal(t, "stored", next(behind))
		fixture.Produce(t, c.Node(2), "in", 0, "new")
		require.Equal(t, "new", next(dialed))
		require.Contains(t, c.alerts(1), "node 1 is out of service")
		require.NotContains(t, c.alerts(1), "quorum")
	}, oneShard)
}

func TestJobThatMeetsFailedStorageMovesAndKeepsItsAttempt(t *testing.T) {
	for _, leads := range []bool{false, true} {
		run(t, func(t *testing.T, c *cluster) {
			owner, attempts, failed := c.third, make(chan int, 100), make(chan struct{})
			if leads {
				owner = c.leader
			}
			work := func(node int) error {
				l := c.Node(node)
				return l.Work(c.ctx, "q", []string{"in"}, func(ctx context.Context, j *leat.Job) error {
					attempts <- j.Attempt
					<-failed
					return l.Ready(ctx)
				})
			}
			c.tasks.Go(func() { assert.ErrorIs(t, work(owner), leat.ErrStorageFailed) })
			c.pass(c.second, attempts)
			c.tasks.Go(func() { assert.ErrorIs(t, work(c.second), context.Canceled) })
			time.Sleep(time.Second)
			c.failStorage(owner)
			time.Sleep(3 * time.Second)
			close(failed)
			c.await(10*time.Second, "the move", func() bool { return len(attempts) > 0 })
			require.Equal(t, 1, <-attempts)
		}, oneShard)
	}
}

func TestUpdatesOfAFailedNodeDoNotHoldASharedRow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.failStorage(c.third)
		time.Sleep(15 * time.Second)
		c.repeat(100*time.Millisecond, func() { c.update(c.third) })
		for range 50 {
			require.Less(t, c.update(c.leader), time.Second/2)
			time.Sleep(200 * time.Millisecond)
		}
	}, oneShard)
}
