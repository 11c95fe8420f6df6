package table

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

var errPoison = errors.New("poison")

// failOn copies records to "out", and then fails for those with the value "bad".
func failOn(called func()) func(*leat.Tx, leat.Record) error {
	return func(tx *leat.Tx, r leat.Record) error {
		if err := copyToOut(tx, r); err != nil || string(r.Value) != "bad" {
			return err
		}
		called()
		return errPoison
	}
}

// With the defaults, the backoff is that of a queue, and far exceeds the max poll interval.
func TestProcessRetryBackoff(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a", "bad", "blocked")
		var at []time.Time
		call := x.start(failOn(func() { at = append(at, time.Now()) }), leat.WithRetry(leat.RetryConfig{}))
		time.Sleep(10 * time.Minute)
		fixture.ProduceEach(x, x.l, "in", 1, "other partition")
		require.Equal(x, &leat.ProcessError{Topic: "in", Offset: 1, Err: errPoison}, <-call.done)
		require.Equal(x, []string{"a", "other partition"}, x.values("out"))
		require.Len(x, at, 20)
		for i := range 19 {
			want := min(time.Second<<i, time.Hour)
			require.WithinRange(x, at[i+1], at[i].Add(want), at[i].Add(want+want/4))
		}
	})
}

func TestProcessBackoffDelaysNoRebalanceOrClose(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "bad")
		fixture.ProduceEach(x, x.l, "in", 1, "bad")
		failures, began := make(chan struct{}, 10), time.Now()
		retry := leat.WithRetry(leat.RetryConfig{Backoff: 24 * time.Hour})
		first := x.start(failOn(func() { failures <- struct{}{} }), retry)
		synctest.Wait()
		second := x.start(failOn(func() { failures <- struct{}{} }), retry)
		time.Sleep(time.Second)
		require.Len(x, failures, 3, "one partition has moved")
		x.stop(second)
		time.Sleep(time.Second)
		require.Len(x, failures, 4, "it has moved back")
		require.NoError(x, x.l.Close())
		require.ErrorIs(x, <-first.done, leat.ErrClosed)
		require.Equal(x, 2*time.Second, time.Since(began))
	})
}

func TestProcessDeadLetter(t *testing.T) {
	processOnBothEngines(t, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		p, err := x.l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(x, err)
		require.NoError(x, fixture.OnlyError(p.ProduceSync(x.Context(), leat.Record{Topic: "in", Key: []byte("k"), Value: []byte("bad"),
			Headers: []leat.Header{{Key: leat.DeadLetterErrorHeader, Value: []byte("older")}, {Key: "trace", Value: []byte("1")}}})))
		fixture.ProduceEach(x, x.l, "in", 0, "b")
		calls := 0
		call := x.start(failOn(func() { calls++ }), leat.WithDeadLetters(""), leat.WithRetry(leat.RetryConfig{MaxAttempts: 3, BackoffMax: time.Millisecond}))
		x.awaitOffsets(3)
		x.stop(call)
		require.Equal(x, 3, calls)
		m := x.l.Metrics().Groups
		require.Equal(x, []int64{3, 1}, []int64{m.FailedAttempts, m.DeadLetters})
		require.Equal(x, []string{"a", "b"}, x.values("out"))
		letters := x.records("dlq.g")
		require.Len(x, letters, 1)
		require.Equal(x, "k=bad", string(letters[0].Key)+"="+string(letters[0].Value))
		require.Len(x, letters[0].Headers, 9)
		require.Subset(x, headerMap(letters[0]), map[string]string{"trace": "1", "__dlq.errors.original." + leat.DeadLetterErrorHeader: "older",
			leat.DeadLetterTopicHeader: "in", leat.DeadLetterPartitionHeader: "0",
			leat.DeadLetterOffsetHeader: "1", leat.DeadLetterGroupHeader: "g", leat.DeadLetterAttemptsHeader: "3", leat.DeadLetterErrorHeader: "poison"})
	})
}

func TestProcessOutcomes(t *testing.T) {
	var panics []any
	hook := leattest.WithConfig(func(c *leat.Config) { c.Hooks.CallbackPanicked = func(v any, _ []byte) { panics = append(panics, v) } })
	runProcessTest(t, 0, func(x *processTest) {
		fixture.CreateTopic(x, x.l, "dlq.small", leat.TopicConfig{MaxMessageBytes: 1000})
		fixture.CreateTopic(x, x.l, "small", leat.TopicConfig{MaxMessageBytes: 1000})
		outage := &leat.LeaderError{Topic: "other"}
		// first fails n calls with err, and later ones with errPoison.
		first := func(n int, err error) func(*leat.Tx, int) error {
			return func(_ *leat.Tx, call int) error {
				if call <= n {
					return err
				}
				return errPoison
			}
		}
		cases := []struct {
			value             string
			fn                func(tx *leat.Tx, call int) error
			calls             int
			attempts, message string
			atLeast           time.Duration
		}{
			{"reject", first(1, fmt.Errorf("wrapped: %w", leat.Reject(errPoison))), 1, "1", "wrapped: poison", 0},
			{"retry after", first(1, leat.RetryAfter(time.Minute, nil)), 2, "2", "poison", time.Minute},
			{"snooze", first(3, leat.Snooze(time.Second)), 5, "2", "poison", 3 * time.Second},
			{"outage", first(3, leat.Reject(outage)), 5, "2", "poison", 7 * time.Second},
			{"panic", func(*leat.Tx, int) error { panic("oh") }, 2, "2", "panic: oh", 0},
			{"long error", first(2, errors.New(strings.Repeat("e", 300)+": cause")), 2, "2", " … " + strings.Repeat("e", 148) + ": cause", 0},
			{"unknown topic", func(tx *leat.Tx, _ int) error { return tx.Produce(leat.Record{Topic: "none"}) }, 2, "2", "unknown topic", 0},
			{"too large only when encoded", func(tx *leat.Tx, _ int) error {
				return tx.Produce(slices.Repeat([]leat.Record{{Topic: "small", Value: make([]byte, 88)}}, 10)...)
			}, 2, "2", "1000", 0},
			{strings.Repeat("large", 200), first(0, nil), 2, "2", "poison", 0},
		}
		at := make([][]time.Time, len(cases))
		for _, c := range cases {
			fixture.ProduceEach(x, x.l, "in", 0, c.value)
		}
		call := x.start(func(tx *leat.Tx, r leat.Record) error {
			at[r.Offset] = append(at[r.Offset], time.Now())
			return cases[r.Offset].fn(tx, len(at[r.Offset]))
		}, leat.WithDeadLetters("dlq.small"), leat.WithRetry(leat.RetryConfig{MaxAttempts: 2, Backoff: time.Millisecond}))
		time.Sleep(2 * time.Minute)
		x.stop(call)
		letters := x.records("dlq.small")
		require.Len(x, letters, len(cases))
		for i, c := range cases {
			headers := headerMap(letters[i])
			require.Len(x, at[i], c.calls, c.value)
			require.GreaterOrEqual(x, at[i][c.calls-1].Sub(at[i][0]), c.atLeast, c.value)
			require.Equal(x, c.attempts, headers[leat.DeadLetterAttemptsHeader], c.value)
			require.Contains(x, headers[leat.DeadLetterErrorHeader], c.message)
			require.LessOrEqual(x, len(headers[leat.DeadLetterErrorHeader]), 256)
			require.Equal(x, len(c.value) < 1000, string(letters[i].Value) == c.value, "has a copy if it fits")
		}
		require.Equal(x, []any{"oh", "oh"}, panics)
	}, hook)
}

func TestProcessDeadLettersErrorOfClosedProducer(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		p, err := x.l.NewProducer()
		require.NoError(x, err)
		require.NoError(x, p.Close())
		call := x.start(func(tx *leat.Tx, _ leat.Record) error {
			return fixture.OnlyError(p.ProduceSync(tx.Context(), leat.Record{Topic: "out"}))
		}, leat.WithDeadLetters(""))
		x.awaitOffsets(1)
		x.stop(call)
		require.Len(x, x.records("dlq.g"), 1)
	})
}

// A deleted table would fail every record, so it ends Process.
func TestProcessDeadLettersNothingForDeletedTable(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		require.NoError(x, x.l.DeleteTopic(x.Context(), "rows"))
		call := x.start(func(tx *leat.Tx, _ leat.Record) error { return incrementRow(tx, x.rows, "n") }, leat.WithDeadLetters(""))
		require.ErrorIs(x, <-call.done, leat.ErrTopicDeleted)
		x.awaitOffsets(0)
	})
}

// The snapshot expires during the first call, whose error does not wrap that of the read.
func TestProcessCountsNoAttemptForFailedRead(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		delay := 6 * time.Minute
		call := x.start(func(tx *leat.Tx, _ leat.Record) error {
			err := incrementRow(tx, x.rows, "before")
			time.Sleep(delay)
			delay = 0
			if errors.Join(err, incrementRow(tx, x.rows, "after")) != nil {
				return errors.New("read failed")
			}
			return nil
		}, leat.WithDeadLetters(""), leat.WithMaxPollInterval(time.Hour))
		time.Sleep(6*time.Minute + time.Second/2)
		require.Zero(x, x.row("after"))
		x.awaitOffsets(1)
		x.stop(call)
		require.Equal(x, 1, x.row("after"))
	})
}

// The offset does not pass a record while its dead letter cannot be stored.
func TestProcessWaitsForDeadLetterTopic(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.CreateTopic(x, x.l, "dlq.own", leat.TopicConfig{})
		call := x.start(failOn(func() {}), leat.WithDeadLetters("dlq.own"))
		synctest.Wait()
		require.NoError(x, x.l.DeleteTopic(x.Context(), "dlq.own"))
		fixture.ProduceEach(x, x.l, "in", 0, "bad", "a")
		time.Sleep(time.Minute)
		x.awaitOffsets(0)
		fixture.CreateTopic(x, x.l, "dlq.own", leat.TopicConfig{})
		time.Sleep(time.Minute)
		x.stop(call)
		require.Equal(x, []string{"bad"}, x.values("dlq.own"))
		require.Equal(x, []string{"a"}, x.values("out"))
	})
}

func TestProcessDeadLettersNoRecordForStaleRead(t *testing.T) {
	runProcessTest(t, 3, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		calls := 0
		call := x.start(func(tx *leat.Tx, r leat.Record) error {
			_, ok, err := tx.Get(x.rows, []byte("customer"))
			if calls++; err == nil && !ok {
				return errors.Join(leat.Reject(errPoison), x.increment("customer")) // as if the replica had lagged
			}
			return errors.Join(err, copyToOut(tx, r))
		}, leat.WithDeadLetters(""))
		x.awaitOffsets(1)
		x.stop(call)
		require.Equal(x, 2, calls)
		require.Equal(x, []string{"a"}, x.values("out"))
		require.Equal(x, leat.TransactionMetrics{Commits: 1, Conflicts: 1, Retries: 1}, x.l.Metrics().Process)
	})
}

// A record of a deleted topic cannot be redelivered, and later records must not commit without it.
func TestProcessStopsAtFailedRecordOfDeletedTopic(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a", "b")
		calls := 0
		call := x.start(func(tx *leat.Tx, r leat.Record) error {
			err := errors.Join(incrementRow(tx, x.rows, "n"), copyToOut(tx, r))
			switch calls++; {
			case calls == 2:
				return errors.Join(err, x.increment("n"), x.l.DeleteTopic(x.Context(), "in"))
			case calls > 2 && r.Offset == 0:
				return errPoison
			}
			return err
		}, leat.WithRetry(leat.RetryConfig{}))
		time.Sleep(time.Minute)
		x.stop(call)
		require.Equal(x, int64(1), x.l.Metrics().Groups.FailedAttempts)
		require.Empty(x, x.values("out"))
	})
}

func TestProcessFailureOptionsAreValidated(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		for want, option := range map[string]leat.GroupOption{
			"MaxAttempts":      leat.WithRetry(leat.RetryConfig{MaxAttempts: -1}),
			"to BackoffMax":    leat.WithRetry(leat.RetryConfig{Backoff: time.Minute, BackoffMax: time.Second}),
			"from 1 ms":        leat.WithRetry(leat.RetryConfig{Backoff: leat.Forever}),
			"to a year":        leat.WithRetry(leat.RetryConfig{BackoffMax: 400 * fixture.Day}),
			"begins with dlq.": leat.WithDeadLetters("failed"),
			"would loop":       leat.WithDeadLetters(""),
		} {
			err := x.l.Process(x.Context(), "g", []string{"in", "dlq.g"}, copyToOut, option)
			require.ErrorIs(x, err, leat.ErrInvalidConfig)
			require.ErrorContains(x, err, want)
			require.ErrorContains(x, fixture.OnlyError(x.l.JoinGroup(x.Context(), "g", []string{"in"}, option)), "only with Process")
		}
		require.ErrorIs(x, <-x.start(copyToOut, leat.WithDeadLetters("dlq.none")).done, leat.ErrUnknownTopic)
	})
}

// A failure that would be retried or dead-lettered does not become the result of a canceled Process.
func TestProcessCanceledDuringFailingCall(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		for _, failure := range []error{errors.New("transient"), leat.Reject(errPoison)} {
			ctx, cancel := context.WithCancel(x.Context())
			err := x.l.Process(ctx, "g", []string{"in"}, func(*leat.Tx, leat.Record) error {
				cancel()
				return failure
			}, leat.WithDeadLetters(""), leat.WithRetry(leat.RetryConfig{MaxAttempts: 3}))
			require.ErrorIs(x, err, context.Canceled)
		}
	})
}

// Members come and go while calls fail, block and conflict with another writer. Each record must have its
// effects or a dead letter exactly once, in the order of its partition.
func TestProcessRetryModel(t *testing.T) {
	processOnBothEngines(t, func(x *processTest) {
		perPartition := testenv.Size(30, 400)
		rng := rand.New(rand.NewPCG(testenv.Seed(), 1))
		var mu sync.Mutex
		roll := func(n int) int {
			mu.Lock()
			defer mu.Unlock()
			return rng.IntN(n)
		}
		var good, bad [2][]string
		for p := range 2 {
			var values []string
			for i := range perPartition {
				value, kind := fmt.Sprint(p, "-", i), &good[p]
				if roll(8) == 0 {
					value, kind = value+"-bad", &bad[p]
				}
				values, *kind = append(values, value), append(*kind, value)
			}
			fixture.ProduceEach(x, x.l, "in", int32(p), values...)
		}
		pause := func() { time.Sleep([]time.Duration{0, 0, 0, 0, 2, 2, 15, 50}[roll(8)] * time.Millisecond) }
		fn := func(tx *leat.Tx, r leat.Record) error {
			pause()
			err := copyToOut(tx, r)
			if roll(4) == 0 {
				pause()
			}
			err = errors.Join(err, incrementRow(tx, x.rows, strconv.Itoa(roll(3))))
			pause()
			switch {
			case err != nil:
				return err
			case strings.HasSuffix(string(r.Value), "bad"):
				return leat.Reject(errPoison)
			case roll(6) == 0:
				return errors.New("transient")
			}
			return nil
		}
		opts := []leat.GroupOption{leat.WithDeadLetters(""), leat.WithRetry(leat.RetryConfig{MaxAttempts: 1000, BackoffMax: 30 * time.Millisecond})}
		calls := []processCall{x.start(fn, opts...)}
		increments := 0
		for range perPartition / 2 {
			time.Sleep(time.Duration(roll(150)) * time.Millisecond)
			switch n := roll(6); {
			case n == 0 && len(calls) < 3:
				calls = append(calls, x.start(fn, opts...))
			case n == 1 && len(calls) > 1:
				x.stop(calls[0])
				calls = calls[1:]
			default:
				require.NoError(x, x.increment(strconv.Itoa(roll(3))))
				increments++
			}
		}
		x.awaitOffsets(leat.Offset(perPartition), leat.Offset(perPartition))
		for _, c := range calls {
			x.stop(c)
		}
		for topic, want := range map[string][2][]string{"out": good, "dlq.g": bad} {
			var got [2][]string
			for _, v := range x.values(topic) {
				got[v[0]-'0'] = append(got[v[0]-'0'], v)
			}
			require.Equal(x, want, got, topic)
		}
		require.Equal(x, increments+len(good[0])+len(good[1]), x.row("0")+x.row("1")+x.row("2"))
	})
}
