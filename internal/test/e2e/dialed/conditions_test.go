package dialed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestWrongClockExpiresNoRowEarly(t *testing.T) {
	const day, ahead = 24 * time.Hour, 50 * time.Minute // just after a step, message.timestamp.after.max.ms rejects writes from an hour ahead
	for _, x := range []struct{ skew, jump time.Duration }{{day, 0}, {-day, 0}, {2 * time.Minute, 0}, {-2 * time.Minute, 0}, {0, ahead}, {0, -day}} {
		t.Run(fmt.Sprint(x.skew, ",", x.jump), func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				fixture.CreateTopic(t, s.log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, RowTTL: leat.Forever})
				cfg, clock := s.config("a"), leattest.NewClock(time.Now().Add(x.skew))
				cfg.Clock = clock
				logs := map[string]*leat.Log{"server": s.log, "client": dial(t, cfg)}
				clock.Jump(x.jump)
				for key, l := range logs {
					rows := openTable(t, l)
					require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.PutWithTTL(rows, []byte(key), []byte("x"), time.Minute) }))
				}
				for step, want := range list(1, 1, 1, 0) {
					if want == 0 && x.jump > 0 { // until it has asked the server again, the client prefers the longer lifetime
						break
					}
					for reader, l := range logs {
						for key, rows := range map[string]*leat.Table{"server": openTable(t, l), "client": openTable(t, l)} {
							require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { // it deletes a row that it finds expired
								value, _, err := tx.Get(rows, []byte(key))
								assert.Len(t, value, want, "step %d: the %s reads the row of the %s", step, reader, key)
								return errors.Join(err, increment(tx, rows, "other"))
							}))
						}
					}
					for range 25 {
						time.Sleep(time.Second)
						clock.Advance(time.Second)
					}
				}
			})
		})
	}
}

// The client cannot tell a slow response from a clock that is ahead, so it assumes the earliest time that the server can have.
func TestRowExpiresLateByTheDelayOfAResponse(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		const delay, margin = 200 * time.Millisecond, 2 * time.Millisecond
		fixture.CreateTopic(t, s.log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, RowTTL: leat.Forever})
		s.net.SlowAll(faultnet.Conditions{Latency: delay})
		rows := openTable(t, s.dial("a"))
		s.net.SlowAll(faultnet.Conditions{})

		local := openTable(t, s.log)
		require.NoError(t, s.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.PutWithTTL(local, []byte("k"), []byte("x"), time.Second) }))
		time.Sleep(time.Second + margin)
		require.Zero(t, count(t, local, "k"))
		require.Equal(t, 1, count(t, rows, "k"))
		time.Sleep(delay)
		require.Zero(t, count(t, rows, "k"))
	})
}

// follow runs every kind of reader on the topic "in". It returns a function that waits until each has seen n records.
func follow(t *testing.T, l *leat.Log, name string) (awaitAll func(n int) time.Duration) {
	var running sync.WaitGroup
	var consumed, watched atomic.Int64
	t.Cleanup(running.Wait)
	ctx, rows, c := t.Context(), openTable(t, l), fixture.NewConsumer(t, l, leat.Assign("in"))
	for _, read := range list(
		func() error {
			return l.Process(ctx, name+"-process", list("in"), func(tx *leat.Tx, _ leat.Record) error { return increment(tx, rows, name) })
		},
		func() error {
			return l.Work(ctx, name+"-work", list("in"), func(ctx context.Context, j *leat.Job) error {
				return l.Update(ctx, func(tx *leat.Tx) error {
					return errors.Join(tx.Put(rows, fmt.Append(nil, name, j.Offset), []byte("x")), tx.Ack(j))
				})
			})
		},
		func() error {
			for _, err := range c.Records(ctx) {
				if err != nil {
					return err
				}
				consumed.Add(1)
			}
			return nil
		},
		func() error {
			seen := make(map[string]int)
			for change, err := range rows.Changes(ctx, leat.Prefix([]byte(name)), leat.TablePosition{}) {
				if err != nil {
					return err
				}
				key, n := string(change.Record.Key), len(change.Record.Value)
				watched.Add(int64(n - seen[key]))
				seen[key] = n
			}
			return nil
		},
	) {
		running.Go(func() {
			if err := read(); ctx.Err() == nil && !errors.Is(err, leat.ErrClosed) {
				t.Errorf("a reader of %s has ended: %v", name, err)
			}
		})
	}
	return func(n int) time.Duration {
		return await(t, "the readers", func() bool { return int(consumed.Load()) == n && int(watched.Load()) == 2*n })
	}
}

func TestLongOutageIsReportedAndSurvived(t *testing.T) {
	for name, outage := range map[string][2]func(*site){
		"stopped":     {(*site).stop, (*site).start},
		"unreachable": {func(s *site) { s.net.Isolate("server") }, func(s *site) { s.net.Heal() }},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
				fixture.Produce(t, s.log, "in", 0, "before")
				l := s.dial("a")
				closing, err := leat.Dial(t.Context(), s.config("b"))
				require.NoError(t, err)
				rows, awaitAll := openTable(t, l), follow(t, l, "a")
				follow(t, closing, "b")(1)
				awaitAll(1)
				outage[0](s)
				within := func(limit time.Duration, call func() error) error {
					began := time.Now()
					err := call()
					assert.LessOrEqual(t, time.Since(began), limit)
					return err
				}
				update := func() error {
					return l.Update(t.Context(), func(tx *leat.Tx) error { return increment(tx, rows, "k") })
				}
				assert.ErrorIs(t, within(35*time.Second, update), leat.ErrUnavailable)
				time.Sleep(6 * time.Minute)
				assert.ErrorIs(t, within(2*time.Second, update), leat.ErrUnavailable)
				assert.ErrorIs(t, within(0, func() error { return l.Ready(t.Context()) }), leat.ErrNotReady)
				assert.Contains(t, fmt.Sprint(l.Alerts()), "no server has been reachable for 6m")
				assert.NoError(t, within(time.Second, closing.Close), "it has nothing to store")

				outage[1](s)
				fixture.Produce(t, s.log, "in", 0, "after")
				assert.Less(t, awaitAll(2), 20*time.Second)
				assert.NoError(t, errors.Join(update(), l.Ready(t.Context())))
				assert.Empty(t, l.Alerts())
				assert.Equal(t, 1, count(t, rows, "k"))
			})
		})
	}
}

var slowLink = faultnet.Conditions{Latency: 100 * time.Millisecond, BytesPerSecond: 64_000 / 8}

func TestSlowLinkExpiresNoJobLock(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		const jobs = 16 // together, they take longer than a lock lasts
		s.net.SlowAll(slowLink)
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		fixture.Produce(t, s.log, "in", 0, slices.Repeat(list(strings.Repeat("x", 20<<10)), jobs)...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var done atomic.Int64
		require.ErrorIs(t, s.dial("a").Work(ctx, "work", list("in"), func(_ context.Context, j *leat.Job) error {
			assert.Equal(t, 1, j.Attempt)
			done.Add(1)
			return nil
		}), context.DeadlineExceeded)
		require.EqualValues(t, jobs, done.Load())
	})
}

func TestSlowLinkKeepsItsConnection(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.net.SlowAll(slowLink)
		l := s.dial("a")
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		fixture.CreateTopic(t, l, "large", leat.TopicConfig{})
		awaitAll := follow(t, l, "a")
		fixture.Produce(t, l, "large", 0, strings.Repeat("x", 600<<10)) // it takes longer than a session's timeout, and a member's
		require.Len(t, fixture.CommittedValues(t, l, "large"), 1)
		fixture.ProduceEach(t, s.log, "in", 0, slices.Repeat(list(strings.Repeat("x", 2<<10)), 16)...)
		awaitAll(16)
		require.Zero(t, l.Metrics().Dial.Reconnects)
	})
}

func TestPausedPartitionsStarveNoOthers(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		const paused = 8
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{Partitions: paused + 1})
		cfg := s.config("a")
		cfg.MemoryBudget = 16 << 20
		l := dial(t, cfg)
		c, idle := fixture.NewConsumer(t, l, leat.Assign("in")), fixture.NewConsumer(t, l, leat.Assign("in"))
		brief, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go idle.Poll(brief, 1) // both consumers then prefetch from every partition
		require.ErrorIs(t, fixture.OnlyError(c.Poll(brief, 1)), context.DeadlineExceeded)
		for p := range int32(paused) {
			require.NoError(t, c.Pause(leat.TopicPartition{Topic: "in", Partition: p}))
			fixture.Produce(t, s.log, "in", p, strings.Repeat("x", 512<<10))
		}
		time.Sleep(time.Second)
		require.Greater(t, s.log.Metrics().Kafka.BytesOut, int64(2<<20), "the prefetch buffer is not full")
		for i := range 3 {
			fixture.Produce(t, s.log, "in", paused, "active")
			require.Equal(t, list(fmt.Sprintf("%d:%d=active", paused, i)), poll(t, c))
		}
		require.NoError(t, c.Resume(c.Paused()...))
		for range paused {
			require.Greater(t, len(poll(t, c)[0]), 512<<10)
		}
	})
}
