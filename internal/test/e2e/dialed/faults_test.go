package dialed

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// exercise uses every kind of client on two dialed Logs while fault is called repeatedly, and checks that each effect
// happened once. It returns the number of updates with an unknown outcome.
func exercise(t *testing.T, logs []*leat.Log, fault func(round int)) (unknown int) {
	const steps = 100
	total := steps * len(logs)
	ctx, cancel := context.WithCancel(t.Context())
	var writers, readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	fixture.CreateTopic(t, logs[0], "in", leat.TopicConfig{Partitions: 3})
	var committed, doubtful, consumed, watched, finished atomic.Int64
	for _, l := range logs {
		rows := openTable(t, l)
		p, err := l.NewProducer()
		require.NoError(t, err)
		c := fixture.NewConsumer(t, l, leat.Assign("in"))
		writers.Go(func() {
			defer finished.Add(1)
			for i := range steps {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "in", Key: []byte{byte(i)}})
				assert.NoError(t, err)
				err = l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(increment(tx, rows, "a"), increment(tx, rows, "d")) })
				if errors.Is(err, leat.ErrOutcomeUnknown) {
					doubtful.Add(1)
				} else if assert.NoError(t, err) {
					committed.Add(1)
				}
				var a, d []byte
				assert.NoError(t, l.View(ctx, func(tx *leat.Tx) (err error) {
					if a, _, err = tx.Get(rows, []byte("a")); err == nil {
						d, _, err = tx.Get(rows, []byte("d"))
					}
					return err
				}))
				assert.Len(t, a, len(d))
			}
		})
		readers.Go(func() {
			assert.ErrorIs(t, l.Process(ctx, "process", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return increment(tx, rows, "processed") }), context.Canceled)
		})
		readers.Go(func() {
			assert.ErrorIs(t, l.Work(ctx, "work", []string{"in"}, func(ctx context.Context, j *leat.Job) error {
				return l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(increment(tx, rows, "worked"), tx.Ack(j)) })
			}), context.Canceled)
		})
		readers.Go(func() {
			for _, err := range c.Records(ctx) {
				if ctx.Err() == nil && assert.NoError(t, err) {
					consumed.Add(1)
				}
			}
		})
		readers.Go(func() {
			for change, err := range rows.Changes(ctx, leat.Prefix([]byte("worked")), leat.TablePosition{}) {
				if ctx.Err() == nil && assert.NoError(t, err) && len(change.Record.Value) == total {
					watched.Add(1)
				}
			}
		})
	}
	rows := openTable(t, logs[0])
	for round := 0; int(finished.Load()) < len(logs) && round < 12; round++ {
		done := committed.Load()
		for began := time.Now(); committed.Load() < done+10 && int(finished.Load()) < len(logs); time.Sleep(7 * time.Millisecond) {
			require.Less(t, time.Since(began), time.Minute, "no progress after a fault")
		}
		fault(round)
	}
	writers.Wait()
	await(t, "the readers", func() bool {
		return count(t, rows, "processed") >= total && int(watched.Load()) >= len(logs) && int(consumed.Load()) >= total*len(logs)
	})
	time.Sleep(35 * time.Second) // for the duplicates that an expired lock would cause
	assert.Equal(t, total, count(t, rows, "processed"))
	assert.Equal(t, total, count(t, rows, "worked"))
	assert.EqualValues(t, total*len(logs), consumed.Load())
	assert.GreaterOrEqual(t, count(t, rows, "a"), int(committed.Load()))
	assert.LessOrEqual(t, count(t, rows, "a"), int(committed.Load()+doubtful.Load()))
	return int(doubtful.Load())
}

var lan = faultnet.Conditions{Latency: time.Millisecond, Jitter: time.Millisecond}

func TestCutConnectionsAreInvisible(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		logs, breaking := []*leat.Log{s.dial("a"), s.dial("b")}, lan
		breaking.BreakChance = 0.02
		s.net.SlowAll(breaking)
		require.Zero(t, exercise(t, logs, func(int) { s.net.ResetAll() }))
		m := logs[0].Metrics().Dial
		require.Greater(t, m.Reconnects, int64(20))
		require.Zero(t, m.SessionsLost)
	})
}

func TestPlannedRestartsLeaveNoOutcomeUnknown(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.net.SlowAll(lan)
		require.Zero(t, exercise(t, []*leat.Log{s.dial("a"), s.dial("b")}, func(int) {
			s.stop()
			s.start()
		}))
	})
}

func TestPowerLossesApplyNothingTwice(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.net.SlowAll(lan)
		exercise(t, []*leat.Log{s.dial("a"), s.dial("b")}, func(round int) {
			if round%3 == 0 { // the sessions expire on both sides
				s.net.Isolate("server")
				time.Sleep(15 * time.Second)
				s.net.Heal()
				return
			}
			s.crash()
			s.start()
		})
	})
}

func TestFailoversApplyNothingTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quiet := leattest.WithConfig(func(c *leat.Config) { c.Logger, c.Cluster = nil, &replication.Config{ShardsPerFactor: 1} })
		c := replicationtest.NewCluster(t, 3, replicationtest.WithSeed(testenv.Seed()), quiet)
		c.SlowAll(replicationtest.Link(lan))
		exercise(t, []*leat.Log{c.DialLog(), c.DialLog()}, func(round int) {
			switch node := round/2%3 + 1; round {
			case 0:
				c.Kill(node)
			case 2:
				c.Stop(node)
			case 4:
				c.Cut(node, 1)
				c.Cut(node, 2)
			case 1, 3:
				c.Start(node)
			case 5:
				c.Heal()
			}
		})
	})
}
