package merged

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// grace is how long a call waits for its outcome after its context has ended.
const grace = 250 * time.Millisecond

// A call leaves an undecided commit when it would leave its own. The others get their result once the fault has ended.
func TestCallLeavesUndecidedCommit(t *testing.T) {
	const timeout = 100 * time.Millisecond
	faults := map[string]func(w *world){
		"lost request":  func(w *world) { w.cluster.CutOneWay(w.node, w.leader) },
		"lost response": func(w *world) { w.cluster.CutOneWay(w.leader, w.node) },
		"dead leader":   func(w *world) { w.cluster.Isolate(w.leader) },
		"hung disk":     func(w *world) { w.disk.HangSync() },
	}
	for name, fault := range faults {
		for _, ends := range []error{context.DeadlineExceeded, context.Canceled} {
			for _, opens := range []bool{true, false} {
				test := func(t *testing.T, w *world) {
					w.connect()
					fault(w)
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					want := timeout + grace
					if ends == context.Canceled {
						cancel()
						ctx, cancel = context.WithCancel(t.Context())
						time.AfterFunc(timeout, cancel)
					} else if w.cluster != nil && !fixture.Dialed() {
						want = timeout
					}
					defer cancel()
					var leaves *call
					if opens {
						leaves = w.start(ctx, "leaves", w.add("k", 1))
					}
					others := w.startOthers(4)
					if !opens {
						leaves = w.start(ctx, "leaves", w.add("k", 1))
					}
					require.ErrorIs(t, leaves.wait(), leat.ErrOutcomeUnknown)
					require.ErrorIs(t, leaves.err, ends)
					require.Equal(t, want, leaves.took)

					later := w.start(t.Context(), "later", func(tx *leat.Tx) error { return w.rows.PutTx(tx, "k", 7) })
					time.Sleep(20 * time.Second) // longer than a commit group continues
					if w.cluster != nil {
						w.cluster.Heal()
					} else {
						w.disk.Repair()
					}
					w.requireUndisturbed(others)
					require.NoError(t, later.wait())
					require.Equal(t, 7, w.row("k"), "the abandoned call has overtaken a later one")
					require.LessOrEqual(t, len(w.events()["leaves"]), 1)
				}
				t.Run(name+"/"+ends.Error()+map[bool]string{true: "/first", false: "/last"}[opens], func(t *testing.T) {
					if name != "hung disk" {
						inCluster(t, test)
						return
					}
					synctest.Test(t, func(t *testing.T) { test(t, standalone(t)) })
				})
			}
		}
	}
}

// The grace period of a cancellation does not extend another call's deadline, nor does the wait for the outcome.
func TestDeadlinesHoldAfterACancellation(t *testing.T) {
	inCluster(t, func(t *testing.T, w *world) {
		w.connect()
		w.cluster.Isolate(w.node)
		canceled, cancel := context.WithCancel(t.Context())
		time.AfterFunc(50*time.Millisecond, cancel)
		first, calls := w.start(canceled, "canceled", w.add("canceled", 1)), make(map[time.Duration]*call)
		for _, timeout := range []time.Duration{100 * time.Millisecond, 30 * time.Second} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			calls[timeout] = w.start(ctx, timeout.String(), w.add(timeout.String(), 1))
		}
		patient := w.start(context.Background(), "patient", w.add("patient", 1))
		calls[2*time.Minute+window] = patient
		require.ErrorIs(t, first.wait(), context.Canceled)
		for timeout, c := range calls {
			require.ErrorIs(t, c.wait(), leat.ErrOutcomeUnknown, c.name)
			require.ErrorIs(t, c.err, context.DeadlineExceeded, c.name)
			require.NotErrorIs(t, c.err, context.Canceled, c.name)
			requireTook(t, timeout, c)
		}
	})
}

func TestCloseEndsTheWaitForAnOutcome(t *testing.T) {
	inCluster(t, func(t *testing.T, w *world) {
		w.connect()
		w.cluster.Isolate(w.node)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		leaves, stays := w.start(ctx, "leaves", w.add("a", 1)), w.start(context.Background(), "stays", w.add("b", 1))
		require.ErrorIs(t, leaves.wait(), leat.ErrOutcomeUnknown)
		w.cluster.Stop(w.node)
		require.ErrorIs(t, stays.wait(), leat.ErrOutcomeUnknown)
		require.ErrorIs(t, stays.err, leat.ErrClosed)
		require.Less(t, stays.took, time.Minute)
	})
}

func TestContextEndsBeforeTheCommit(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithCancel(t.Context())
		leaves, others := w.start(ctx, "leaves", w.add("k", 1)), w.startOthers(3)
		cancel()
		require.ErrorIs(t, leaves.wait(), context.Canceled)
		require.NotErrorIs(t, leaves.err, leat.ErrOutcomeUnknown)
		w.requireUndisturbed(others)
		require.Zero(t, w.row("k"))
	})
}

// The merged commit waits behind an undecided one until it times out. Its callers do not start that wait again.
func TestRetryTimeoutIncludesTheMergedCommit(t *testing.T) {
	inCluster(t, func(t *testing.T, w *world) {
		w.connect()
		w.cluster.Isolate(w.node)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, w.rows.Put(ctx, "undecided", 1), leat.ErrOutcomeUnknown)
		nothing := func(*leat.Tx) error { return nil }
		for _, c := range []*call{w.start(t.Context(), "a", nothing), w.start(t.Context(), "b", nothing)} {
			require.ErrorAs(t, c.wait(), new(*leat.LeaderError))
			require.Equal(t, 2*time.Minute+window, c.took)
		}
	})
}

func TestCallReturnsTheCauseOfItsOwnContext(t *testing.T) {
	inCluster(t, func(t *testing.T, w *world) {
		w.connect()
		w.cluster.Isolate(w.node)
		causes := []error{leat.ErrClosed, errors.New("client has left")} // the first is that of a job's context
		var calls []*call
		for i, cause := range causes {
			ctx, cancel := context.WithCancelCause(t.Context())
			time.AfterFunc(time.Duration(1+i)*time.Second, func() { cancel(cause) })
			calls = append(calls, w.start(ctx, cause.Error(), w.add(cause.Error(), 1)))
		}
		for i, c := range calls {
			require.ErrorIs(t, c.wait(), leat.ErrOutcomeUnknown)
			require.ErrorIs(t, c.err, causes[i])
			require.NotErrorIs(t, c.err, causes[1-i])
		}
	})
}

// A function runs again after it has waited for an abandoned transaction in one of its partitions.
func TestOnlyTheCallThatLeavesIsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := standalone(t)
		own, err := leat.OpenTable(t.Context(), w.log, "own", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, errors.Join(own.Put(t.Context(), "k", 1), w.start(t.Context(), "open", w.add("open", 1)).wait()))
		w.disk.HangSync()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		others := w.startOthers(2)
		require.ErrorIs(t, own.Put(ctx, "k", 2), leat.ErrOutcomeUnknown)
		unrelated := w.start(t.Context(), "unrelated", w.add("unrelated", 1))
		related := w.start(t.Context(), "related", func(tx *leat.Tx) error { _, _, err := own.GetTx(tx, "k"); return err })
		w.disk.Repair()
		require.NoError(t, related.wait())
		require.Equal(t, 2, related.runs)
		w.requireUndisturbed(append(others, unrelated))
	})
}
