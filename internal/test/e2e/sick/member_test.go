package sick

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestGroupSettlesBesideAHungNodeWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.cutOff = c.third
		handled := c.process(c.third, c.second)
		defer c.slowAllDisks(1500 * time.Millisecond)()
		c.SlowDisk(c.third, hung)
		time.Sleep(30 * time.Second)
		laterEpoch := func() int32 {
			time.Sleep(20 * time.Second)
			require.Equal(t, c.second, c.pass(c.second, handled))
			group, err := c.Node(c.leader).DescribeGroup(c.ctx, "g")
			require.NoError(t, err)
			require.Len(t, group.Members, 2)
			return group.Epoch
		}
		settled := laterEpoch()
		require.Equal(t, settled, laterEpoch())
	}, oneShard)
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
			c.FailDisk(1)
			_, err := c.Node(2).CreateTopic(c.ctx, "written", leat.TopicConfig{}) // node 1 notices the failure
			assert.NoError(t, err)
		})
		defer c.Crash(100, 1)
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
