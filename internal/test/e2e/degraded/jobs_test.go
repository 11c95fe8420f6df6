package degraded

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestRunningJobOfAFailedNode(t *testing.T) {
	kill := func(c *cluster, node int) { c.Crash(100, node) }
	for name, tc := range map[string]struct {
		fail           func(c *cluster, node int)
		leads, ordered bool
		moves          bool // before its lock can have expired
	}{
		"killed":        {fail: kill, moves: true},
		"killed leader": {fail: kill, leads: true, moves: true},
		"restarted":     {fail: func(c *cluster, node int) { kill(c, node); c.Start(node) }, moves: true},
		"hung disk":     {fail: func(c *cluster, node int) { c.SlowDisk(node, hung); c.update(c.leader) }, moves: true},
		"slow disk":     {fail: func(c *cluster, node int) { c.SlowDisk(node, 300*time.Millisecond); c.update(c.leader) }},
		"isolated":      {fail: func(c *cluster, node int) { c.Isolate(node) }},
		"ordered":       {fail: kill, ordered: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				owner, handled := c.third, make(chan int, 100)
				if tc.leads {
					owner = c.leader
				}
				defer c.Heal()
				defer c.RepairDisk(owner)
				require.NoError(t, c.Node(1).AlterQueue(c.ctx, "q", func(q *leat.QueueConfig) { q.OrderByKey = tc.ordered }))
				work := func(l *leat.Log, node int) {
					c.tasks.Go(func() {
						err := l.Work(c.ctx, "q", []string{"in"}, func(ctx context.Context, _ *leat.Job) error {
							handled <- node
							<-ctx.Done()
							return ctx.Err()
						}, leat.WithShutdownTimeout(0))
						if c.ctx.Err() == nil && !c.Killed(l) {
							t.Errorf("Work on node %d: %v", node, err)
						}
					})
				}
				work(c.Node(owner), owner)
				require.Equal(t, owner, c.pass(c.second, handled))
				work(c.Node(c.second), c.second)
				time.Sleep(time.Second)
				tc.fail(c, owner)
				if !tc.moves {
					time.Sleep(18 * time.Second)
					require.Empty(t, handled)
					return
				}
				t.Log("the job has moved after", c.await(15*time.Second, "the move", func() bool { return len(handled) > 0 && <-handled == c.second }))
			})
		})
	}
}

// The leader's lock of a job is replicated, but the link breaks before the worker has received the job.
func TestJobOfALostResponseKeepsItsAttempt(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const latency = 40 * time.Millisecond
		attempts, l := make(chan int, 100), c.Node(c.third)
		c.tasks.Go(func() {
			err := l.Work(c.ctx, "q", []string{"in"}, func(_ context.Context, j *leat.Job) error { attempts <- j.Attempt; return nil })
			if c.ctx.Err() == nil {
				t.Errorf("Work: %v", err)
			}
		})
		require.Equal(t, 1, c.pass(c.leader, attempts))
		time.Sleep(time.Second)
		c.Slow(c.leader, c.third, replicationtest.Link{Latency: latency})
		fixture.Produce(t, c.Node(c.leader), "in", 0, "x")
		time.Sleep(2*latency + latency/2) // the notification and the request have arrived
		require.Empty(t, attempts)
		c.ResetConnections()
		c.await(15*time.Second, "the job", func() bool { return len(attempts) > 0 })
		require.Equal(t, 1, <-attempts)
	})
}
