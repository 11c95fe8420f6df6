package table

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// hotRow is a Log with the table "t", whose row "n" is a counter.
type hotRow struct {
	*testing.T
	log   *leat.Log
	table *leat.Table
	calls sync.WaitGroup
}

func withHotRow(t *testing.T, fn func(h *hotRow)) {
	synctest.Test(t, func(t *testing.T) {
		h := &hotRow{T: t, log: fixture.Open(t, leat.Config{})}
		h.table = mustTable(t, h.log, "t", 1)
		put(t, h.log, h.table, "n=0")
		defer h.calls.Wait()
		fn(h)
	})
}

func (h *hotRow) increment(tx *leat.Tx) error {
	v, _, err := tx.Get(h.table, []byte("n"))
	n, _ := strconv.Atoi(string(v)) // a deleted row counts as 0
	return errors.Join(err, tx.Put(h.table, []byte("n"), []byte(strconv.Itoa(n+1))))
}

func (h *hotRow) requireRows(want ...string) {
	h.Helper()
	require.Equal(h, want, rows(h, h.table.Scan(h.Context(), leat.KeyRange{})))
}

// start starts an Update, and returns once it has finished or is blocked.
func (h *hotRow) start(ctx context.Context, fn func(tx *leat.Tx) error) <-chan error {
	result := make(chan error, 1)
	h.calls.Go(func() {
		defer close(result)
		result <- h.log.Update(ctx, fn)
	})
	synctest.Wait()
	return result
}

// holdTurn takes the turn for the row, so that the Updates started before release form one round.
func (h *hotRow) holdTurn() (release func()) {
	released, runs := make(chan struct{}), 0
	h.start(h.Context(), func(tx *leat.Tx) error {
		_, _, err := tx.GetRecord(h.table, []byte("n"))
		if runs++; runs == 1 {
			put(h, h.log, h.table, "n=0")
			return errors.Join(err, h.increment(tx))
		}
		<-released
		return err
	})
	return func() { close(released) }
}

// inRound returns a function that increments the row in its first run, and calls fn in later ones.
func (h *hotRow) inRound(fn func(tx *leat.Tx) error) func(tx *leat.Tx) error {
	runs := 0
	return func(tx *leat.Tx) error {
		if runs++; runs == 1 {
			return h.increment(tx)
		}
		return fn(tx)
	}
}

func TestRoundReportsOffsetsOfEachCall(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		release := h.holdTurn()
		offsets := make([]leat.Offset, 3)
		for i := range offsets {
			h.calls.Go(func() {
				if stored, err := h.log.UpdateWithMetadata(h.Context(), h.increment); err == nil {
					offsets[i] = stored[0].Offset
				}
			})
			synctest.Wait()
		}
		release()
		h.calls.Wait()
		require.Equal(h, []leat.Offset{2, 3, 4}, offsets)
	})
}

// Whatever one call in a round does, the calls before and after it commit exactly once.
func TestRoundIsolatesItsCalls(t *testing.T) {
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		fn   func(h *hotRow, tx *leat.Tx, cancel func()) error
		want error
		rows []string
	}{
		"error":  {func(h *hotRow, tx *leat.Tx, _ func()) error { return errors.Join(h.increment(tx), failure) }, failure, []string{"n=2"}},
		"panic":  {func(h *hotRow, tx *leat.Tx, _ func()) error { _ = h.increment(tx); panic(failure) }, failure, []string{"n=2"}},
		"Goexit": {func(h *hotRow, tx *leat.Tx, _ func()) error { _ = h.increment(tx); runtime.Goexit(); return nil }, nil, []string{"n=2"}},
		"cancel": {func(h *hotRow, tx *leat.Tx, cancel func()) error { defer cancel(); return h.increment(tx) }, context.Canceled, []string{"n=2"}},
		"delete": {func(h *hotRow, tx *leat.Tx, _ func()) error { return tx.Delete(h.table, []byte("n")) }, nil, []string{"n=1"}},
		"late":   {func(h *hotRow, tx *leat.Tx, _ func()) error { time.Sleep(time.Minute); return h.increment(tx) }, nil, []string{"n=3"}},
		"nested": {func(h *hotRow, tx *leat.Tx, _ func()) error {
			return errors.Join(h.increment(tx), h.log.Update(h.Context(), func(tx *leat.Tx) error { return tx.Put(h.table, []byte("m"), nil) }))
		}, nil, []string{"m=", "n=3"}},
		"offset": {func(h *hotRow, tx *leat.Tx, _ func()) error {
			r, _, err := tx.GetRecord(h.table, []byte("n"))
			return errors.Join(err, tx.Put(h.table, []byte("at"), fmt.Append(nil, r.Offset)))
		}, nil, []string{"at=3", "n=2"}},
		"scan": {func(h *hotRow, tx *leat.Tx, _ func()) error {
			return tx.Put(h.table, []byte("saw"), []byte(rows(h, tx.Scan(h.table, leat.KeyRange{}))[0]))
		}, nil, []string{"n=2", "saw=n=2"}},
		"deleted topic": {func(h *hotRow, tx *leat.Tx, _ func()) error {
			fixture.CreateTopic(h, h.log, "gone", leat.TopicConfig{})
			return errors.Join(h.increment(tx), tx.Produce(leat.Record{Topic: "gone"}), h.log.DeleteTopic(h.Context(), "gone"))
		}, leat.ErrTopicDeleted, []string{"n=2"}},
	} {
		t.Run(name, func(t *testing.T) {
			withHotRow(t, func(h *hotRow) {
				ctx, cancel := context.WithCancel(h.Context())
				defer cancel()
				release := h.holdTurn()
				first := h.start(h.Context(), h.increment)
				middle := h.start(ctx, h.inRound(func(tx *leat.Tx) error { return c.fn(h, tx, cancel) }))
				last := h.start(h.Context(), h.increment)
				start := time.Now()
				release()
				require.NoError(h, errors.Join(<-first, <-last))
				require.LessOrEqual(h, time.Since(start), roundRunTimeout)
				if err := <-middle; c.want == nil {
					require.NoError(h, err)
				} else {
					require.ErrorContains(h, err, c.want.Error())
				}
				h.requireRows(c.rows...)
			})
		})
	}
}

// A function's error that rests on a predecessor's write is not returned if that write does not commit.
func TestRoundResultDependsOnItsCommit(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		release := h.holdTurn()
		first := h.start(h.Context(), h.increment)
		var seen []string
		second := h.start(h.Context(), h.inRound(func(tx *leat.Tx) error {
			v, _, err := tx.Get(h.table, []byte("n"))
			if seen = append(seen, string(v)); len(seen) == 1 {
				put(h, h.log, h.table, "n=10")
			}
			return errors.Join(err, errors.New(string(v)))
		}))
		release()
		require.NoError(h, <-first)
		err := <-second
		require.Equal(h, "1", seen[0])
		require.Contains(h, []string{"10", "11"}, err.Error())
		h.requireRows("n=11")
	})
}

func TestSlowUpdateIsNotOvertaken(t *testing.T) {
	for _, run := range []time.Duration{30 * time.Millisecond, 10 * time.Second} {
		for _, scan := range []bool{false, true} {
			withHotRow(t, func(h *hotRow) {
				ctx, cancel := context.WithTimeout(h.Context(), 5*run)
				defer cancel()
				h.calls.Go(func() {
					for h.log.Update(ctx, h.increment) == nil {
						time.Sleep(run / 7)
					}
				})
				runs := 0
				require.NoError(h, h.log.Update(ctx, func(tx *leat.Tx) error {
					runs++
					defer time.Sleep(run)
					if scan {
						rows(h, tx.Scan(h.table, leat.KeyRange{}))
						return tx.Put(h.table, []byte("sum"), nil)
					}
					return h.increment(tx)
				}))
				require.Equal(h, 2, runs)
			})
		}
	}
}

// Process waits for the turn of an Update, and is then not overtaken by a faster one.
func TestProcessTakesTurns(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		fixture.CreateTopic(h, h.log, "in", leat.TopicConfig{})
		require.NoError(h, h.log.Update(h.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in"}) }))
		release := h.holdTurn()
		ctx, cancel := context.WithCancel(h.Context())
		defer cancel()
		h.calls.Go(func() {
			err := h.log.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
				defer time.Sleep(30 * time.Millisecond)
				return h.increment(tx)
			})
			if !errors.Is(err, context.Canceled) {
				h.Error(err)
			}
		})
		time.Sleep(time.Second)
		require.Equal(h, leat.TransactionMetrics{Conflicts: 1}, h.log.Metrics().Process)
		release()
		for range 10 {
			require.NoError(h, h.log.Update(ctx, h.increment))
			time.Sleep(5 * time.Millisecond)
		}
		require.Equal(h, leat.TransactionMetrics{Commits: 1, Conflicts: 1, Retries: 1}, h.log.Metrics().Process)
		h.requireRows("n=11")
	})
}

// A blocked function delays only the writers of its rows, and only until its lease ends.
func TestTurnOfBlockedFunctionExpires(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		defer h.holdTurn()()
		start := time.Now()
		put(h, h.log, h.table, "other=1")
		require.NoError(h, h.log.Update(h.Context(), func(tx *leat.Tx) error {
			_, _, err := tx.Get(h.table, []byte("n"))
			return err
		}))
		require.Zero(h, time.Since(start))
		require.NoError(h, h.log.Update(h.Context(), h.increment))
		require.Equal(h, 2*time.Second, time.Since(start))
	})
}

func TestContentionError(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		defer h.holdTurn()()
		other := mustTable(h, h.log, "other", 2)
		mustTable(h, h.log, "unused", 1)
		ctx, cancel := context.WithTimeout(h.Context(), time.Second)
		defer cancel()
		err := h.log.Update(ctx, func(tx *leat.Tx) error { return errors.Join(h.increment(tx), tx.Put(other, []byte("a"), nil)) })
		require.Equal(h, &leat.ContentionError{Tables: []string{"other", "t"}, Attempts: 1, Err: context.DeadlineExceeded}, err)
		require.ErrorIs(h, err, context.DeadlineExceeded)
		require.EqualError(h, err, `leat: 1 attempt conflicted on rows that other transactions changed or locked (table "other", table "t"): context deadline exceeded`)
		h.requireRows("n=0")
	})
}

func TestCloseEndsWaitForTurn(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		release := h.holdTurn()
		results := []<-chan error{h.start(h.Context(), h.increment), h.start(h.Context(), func(tx *leat.Tx) error {
			_, _, err := tx.GetRecord(h.table, []byte("n"))
			return errors.Join(err, h.increment(tx))
		})}
		start, closed := time.Now(), make(chan error, 1)
		go func() { closed <- h.log.Close() }()
		for _, result := range results {
			require.ErrorIs(h, <-result, leat.ErrClosed)
		}
		require.Zero(h, time.Since(start))
		release()
		require.NoError(h, <-closed)
	})
}

// A call leaves while its round waits for a slow function. The round still commits the call's write.
func TestAbandonedCallOfRoundPrecedesLaterCalls(t *testing.T) {
	for _, later := range []string{"Update", "View"} {
		withHotRow(t, func(h *hotRow) {
			release := h.holdTurn()
			ctx, cancel := context.WithCancel(h.Context())
			first := h.start(ctx, h.inRound(func(tx *leat.Tx) error { return tx.Put(h.table, []byte("k"), []byte("1")) }))
			second := h.start(h.Context(), h.inRound(func(tx *leat.Tx) error {
				cancel()
				time.Sleep(10 * time.Millisecond)
				return h.increment(tx)
			}))
			release()
			require.ErrorIs(h, <-first, leat.ErrOutcomeUnknown)
			want := []byte("2")
			if later == "Update" {
				put(h, h.log, h.table, "k=2")
			} else {
				require.NoError(h, h.log.View(h.Context(), func(tx *leat.Tx) (err error) {
					want, _, err = tx.Get(h.table, []byte("k"))
					return err
				}))
			}
			require.NoError(h, <-second)
			h.requireRows("k="+string(want), "n=1")
		})
	}
}

func TestAbandonedCallOfRoundExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fixture.NewCluster(t, 3)
		mustTable(t, c.Node(1), "t", 1)
		time.Sleep(5 * time.Second) // the leaders settle
		leader := c.Leader("t", 0)
		follower := leader%3 + 1
		h := &hotRow{T: t, log: c.Node(follower)}
		here, err := h.log.Table(t.Context(), "t")
		require.NoError(t, err)
		there, err := c.Node(leader).Table(t.Context(), "t")
		require.NoError(t, err)
		h.table = here
		put(t, h.log, here, "n=0")
		release := h.holdTurn()
		time.Sleep(10 * time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		first := h.start(ctx, h.inRound(func(tx *leat.Tx) error { return tx.Put(here, []byte("k"), []byte("1")) }))
		second := h.start(t.Context(), h.inRound(func(tx *leat.Tx) error {
			defer c.Isolate(follower)
			cancel()
			return h.increment(tx)
		}))
		release()
		require.ErrorIs(t, <-first, leat.ErrOutcomeUnknown)
		time.Sleep(30 * time.Second)
		put(t, c.Node(leader), there, "k=2")
		c.Heal()
		<-second
		require.Contains(t, rows(t, there.Scan(t.Context(), leat.KeyRange{})), "k=2")
	})
}
