package table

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

// awaitCause blocks until the transaction's context ends, and fails like a library that does not wrap
// the context's error.
func awaitCause(tx *leat.Tx, causes chan<- error) error {
	<-tx.Context().Done()
	causes <- context.Cause(tx.Context())
	return errors.New("request interrupted")
}

func TestTxContextEndsWithFunction(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		type key struct{}
		for _, used := range []bool{false, true} {
			var kept *leat.Tx
			require.NoError(x, x.l.Update(context.WithValue(x.Context(), key{}, 1), func(tx *leat.Tx) error {
				if kept = tx; used {
					require.Equal(x, 1, tx.Context().Value(key{}))
					return tx.Context().Err()
				}
				return nil
			}))
			require.Equal(x, leat.ErrTxDone, context.Cause(kept.Context()))
		}
	})
}

func TestTxContextEndsOnCancellation(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		reason, causes := errors.New("reason"), make(chan error, 2)
		ctx, cancel := context.WithCancelCause(x.Context())
		time.AfterFunc(time.Second, func() { cancel(reason) })
		updated := make(chan error)
		go func() { updated <- x.l.Update(ctx, func(tx *leat.Tx) error { return awaitCause(tx, causes) }) }()
		require.Error(x, x.l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return awaitCause(tx, causes) }, leat.WithDeadLetters("")))
		require.Error(x, <-updated)
		require.Equal(x, []error{reason, reason}, []error{<-causes, <-causes})
		require.ErrorIs(x, fixture.OnlyError(x.l.Topic(x.Context(), "dlq.g")), leat.ErrUnknownTopic)
	})
}

func TestTxContextEndsOnClose(t *testing.T) {
	processOnBothEngines(t, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		started, causes, updated := make(chan struct{}, 2), make(chan error, 2), make(chan error)
		fn := func(tx *leat.Tx) error {
			started <- struct{}{}
			_ = awaitCause(tx, causes)
			return tx.Context().Err()
		}
		call := x.start(func(tx *leat.Tx, _ leat.Record) error { return fn(tx) }, leat.WithDeadLetters(""))
		go func() { updated <- x.l.Update(x.Context(), fn) }()
		<-started
		<-started
		require.NoError(x, x.l.Close())
		for _, err := range []error{<-causes, <-causes, <-updated, <-call.done} {
			require.ErrorIs(x, err, leat.ErrClosed)
			require.NotErrorIs(x, err, context.Canceled)
		}
	})
}

func TestTxContextEndsWithMarkedMember(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		g, err := x.l.JoinGroup(x.Context(), "g", []string{"in"}, leat.WithMaxPollInterval(time.Second))
		require.NoError(x, err)
		rs, err := g.Poll(x.Context(), 1)
		require.NoError(x, err)
		causes := make(chan error, 1)
		err = x.l.Update(x.Context(), func(tx *leat.Tx) error {
			require.NoError(x, tx.Context().Err())
			return errors.Join(tx.Mark(g, rs...), awaitCause(tx, causes))
		})
		require.ErrorIs(x, <-causes, leat.ErrMaxPollInterval)
		require.ErrorIs(x, err, leat.ErrMemberLost)
		require.ErrorContains(x, err, "request interrupted")
		require.ErrorIs(x, g.Close(), leat.ErrMemberLost)
	})
}

// A revocation waits for the function. The context ends only when the coordinator removes the member,
// and that is no failure of the record.
func TestTxContextEndsOnLostPartition(t *testing.T) {
	runProcessTest(t, 0, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		causes, calls := make(chan error, 1), 0
		opts := []leat.GroupOption{leat.WithRebalanceTimeout(time.Minute), leat.WithDeadLetters("")}
		first := x.start(func(tx *leat.Tx, r leat.Record) error {
			if calls++; calls == 1 {
				return awaitCause(tx, causes)
			}
			return copyToOut(tx, r)
		}, opts...)
		synctest.Wait()
		second := x.start(copyToOut, opts...)
		time.Sleep(50 * time.Second)
		require.Empty(x, causes)
		var lost *leat.MemberLostError
		require.ErrorAs(x, <-causes, &lost)
		x.awaitOffsets(1)
		x.stop(first)
		x.stop(second)
		require.Equal(x, []string{"a"}, x.values("out"))
	})
}

// An isolated member cannot learn that it was removed.
func TestTxContextEndsWithoutCoordinator(t *testing.T) {
	runProcessTest(t, 3, func(x *processTest) {
		fixture.ProduceEach(x, x.l, "in", 0, "a")
		causes, calls := make(chan error, 1), 0
		call := x.start(func(tx *leat.Tx, r leat.Record) error {
			if calls++; calls == 1 {
				x.cluster.Isolate(1)
				return awaitCause(tx, causes)
			}
			return errors.Join(tx.Context().Err(), copyToOut(tx, r))
		}, leat.WithSessionTimeout(2*time.Second), leat.WithDeadLetters(""))
		cause := <-causes
		if !errors.Is(cause, leat.ErrMemberLost) { // its own coordinator may remove it first
			require.ErrorIs(x, cause, leat.ErrGroupNotAvailable)
		}
		x.cluster.Heal()
		x.awaitOffsets(1)
		x.stop(call)
		require.Equal(x, []string{"a"}, x.values("out"))
	})
}
