package table

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// withClockFixtures is withTableFixtures with a compacted topic t that has the default settings. expire compacts it
// after its tombstones have expired.
func withClockFixtures(t *testing.T, fn func(t *testing.T, x *tableFixture, expire func())) {
	for name, clustered := range map[string]bool{"standalone": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := fakeclock.Running(t)
				x := &tableFixture{t: t, ctx: t.Context()}
				if clustered {
					x.cluster = fixture.NewCluster(t, 3, leattest.WithClock(clock))
				} else {
					x.log = fixture.New(t, leattest.WithClock(clock), leattest.WithoutLeakCheck())
				}
				x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact})
				fn(t, x, func() {
					x.compact(1)
					clock.Advance(30 * time.Hour)
					x.compactOnly()
				})
			})
		})
	}
}

// compactOnly compacts topic t without an erasure.
func (x *tableFixture) compactOnly() {
	time.Sleep(10 * time.Second)
	_, err := fixture.Topic(x.t, x.node(0), "t").Compact(x.ctx)
	require.NoError(x.t, err)
}

// consumeKeys reads topic t to its end.
func (x *tableFixture) consumeKeys(c *leat.Consumer) (keys []string, _ error) {
	for r, err := range c.RecordsToEnd(x.ctx) {
		if err != nil {
			return keys, err
		}
		keys = append(keys, string(r.Key))
	}
	return keys, nil
}

func (x *tableFixture) requireStored(want ...string) {
	x.t.Helper()
	for n := range 3 {
		keys, err := x.consumeKeys(fixture.NewConsumer(x.t, x.node(n), leat.Assign("t")))
		require.NoError(x.t, err)
		require.Equal(x.t, want, keys)
	}
}

// workKeys runs the jobs of a queue for topic t, until it is idle.
func (x *tableFixture) workKeys(n int, queue string) (keys []string, err error) {
	ctx, cancel := context.WithTimeout(x.ctx, 3*time.Second)
	defer cancel()
	err = x.node(n).Work(ctx, queue, []string{"t"}, func(_ context.Context, j *leat.Job) error {
		keys = append(keys, string(j.Key))
		return nil
	}, leat.WithWorkers(1))
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return keys, err
}

func (x *tableFixture) requireJobs(n int, queue string, want ...string) {
	x.t.Helper()
	keys, err := x.workKeys(n, queue)
	require.NoError(x.t, err)
	require.Equal(x.t, want, keys)
}

func TestTombstoneWaitsForItsReaders(t *testing.T) {
	for name, read := range map[string]func(x *tableFixture, want ...string){
		"group": func(x *tableFixture, want ...string) { x.requireKeys(1, "g", -1, want...) },
		"queue": func(x *tableFixture, want ...string) { x.requireJobs(1, "q", want...) },
	} {
		t.Run(name, func(t *testing.T) {
			withClockFixtures(t, func(t *testing.T, x *tableFixture, expire func()) {
				x.produceKeys("passed", "-passed", "a")
				read(x, "passed", "passed", "a")
				x.produceKeys("-a", "b")
				expire()
				x.requireStored("a", "b")
				read(x, "a", "b")
				x.compactOnly()
				x.requireStored("b")
			})
		})
	}
}

func TestEraseRemovesTombstoneThatReadersNeed(t *testing.T) {
	withClockFixtures(t, func(t *testing.T, x *tableFixture, expire func()) {
		x.produceKeys("a")
		x.requireKeys(0, "g", -1, "a")
		x.requireJobs(0, "q", "a")
		x.produceKeys("-a", "b")
		expire()
		_, err := x.node(0).Erase(x.ctx, nil)
		require.NoError(t, err)
		x.requireStored("b")

		_, err = x.processKeys(0, "g", -1)
		require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		_, err = x.workKeys(0, "q")
		require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
	})
}

func TestConsumerFailsOnlyAtNeededTombstone(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
		x.produceKeys("a", "z", "-a", "b")
		x.compact(3)
		tp := leat.TopicPartition{Topic: "t"}
		for n := range 3 {
			consumer := func(opts ...leat.ConsumerOption) *leat.Consumer {
				return fixture.NewConsumer(t, x.node(n), append(opts, leat.Assign("t"))...)
			}
			requireKeys := func(c *leat.Consumer, want ...string) {
				t.Helper()
				keys, err := x.consumeKeys(c)
				require.NoError(t, err)
				require.Equal(t, want, keys)
			}
			sought := consumer()
			require.NoError(t, sought.Seek(tp, 2))
			for _, resumed := range []*leat.Consumer{consumer(leat.StartAt(leat.AtOffset(2))), sought} {
				_, err := x.consumeKeys(resumed)
				require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
				require.ErrorContains(t, err, "tombstone")
				require.NoError(t, resumed.Seek(tp, 2))
				requireKeys(resumed, "b")
			}
			requireKeys(consumer(leat.StartAt(leat.AtOffset(2)), leat.WithResetPolicy(leat.ResetEarliest)), "b")
			requireKeys(consumer(leat.StartAt(leat.AtOffset(3))), "b")
			requireKeys(consumer(leat.StartAt(leat.AtOffset(0)), leat.WithFetchBytes(1)), "z", "b")
			requireKeys(consumer(leat.StartAt(leat.AtTime(time.UnixMilli(0)))), "z", "b")
		}
	})
}

func TestQueueFailsOnlyAtNeededTombstone(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
		x.produceKeys("z", "a")
		x.requireJobs(0, "stopped", "z", "a")
		x.produceKeys("-a", "b")
		x.compact(3)
		x.restart(0)
		time.Sleep(10 * time.Second)
		for n := range 3 {
			keys, err := x.workKeys(n, "stopped")
			require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
			require.ErrorContains(t, err, `tombstone after offset 2 before queue "stopped"`)
			require.Empty(t, keys)
		}
		x.requireJobs(0, "new", "z", "b")
		require.NoError(t, x.node(0).DetachQueue(x.ctx, "stopped", "t"))
		x.requireJobs(0, "stopped", "z", "b")
	})
}
