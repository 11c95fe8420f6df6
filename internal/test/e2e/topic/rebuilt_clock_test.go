package topic

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// steppedClock has a monotonic time, so each Shift is a step.
type steppedClock struct {
	fakeclock.Shifted
	start time.Time
}

func (c *steppedClock) Elapsed() time.Duration { return time.Since(c.start) }

func TestRebuiltLeaderKeepsRecordsOfAClockThatWasBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := &steppedClock{start: time.Now()}
		c := replicationtest.NewCluster(t, 3, leattest.WithClock(clock))
		fixture.CreateTopic(t, c.Node(1), "events", leat.TopicConfig{Retention: fixture.Day})
		time.Sleep(5 * time.Second)
		leader := c.Leader("events", 0)
		step := func(d time.Duration) {
			clock.Shift(d)
			require.NoError(t, fixture.OnlyError(fixture.Topic(t, c.Node(leader), "events").ApplyRetention(t.Context()))) // polls the clocks
			for id := 1; id <= 3; id++ {
				c.Node(id).Alerts() // notices the step
			}
			time.Sleep(5 * time.Second)
		}
		step(-wrongBy)
		fixture.Produce(t, c.Node(leader), "events", 0, "paid")
		step(wrongBy)
		kept := func() []string {
			require.Eventually(t, func() bool { return c.Leader("events", 0) == leader }, time.Minute, time.Second)
			require.NoError(t, fixture.OnlyError(fixture.Topic(t, c.Node(leader), "events").ApplyRetention(t.Context())))
			return fixture.CommittedValues(t, c.Node(leader), "events")
		}
		require.Len(t, kept(), 1)
		c.Wipe(leader)
		c.Start(leader)
		time.Sleep(5 * time.Second)
		require.Len(t, kept(), 1, "after the rebuild")
	})
}
