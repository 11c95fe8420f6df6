package txn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Commits wait until a Hold ends; aborts do not.
func TestHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		p := w.init("id")
		end := func(ctx context.Context, commit bool) time.Duration {
			t.Helper()
			w.add("id", p, true, tps("t", 2)...)
			began := time.Now()
			next, err := w.c.End(ctx, EndRequest{TransactionalID: "id", Producer: p, Commit: commit, TV2: true})
			require.NoError(t, err)
			p = next
			return time.Since(began)
		}
		w.c.Hold(true)
		require.Zero(t, end(t.Context(), false))
		require.Equal(t, HoldMax, end(t.Context(), true))
		require.Zero(t, end(t.Context(), true))

		w.c.Hold(true)
		time.AfterFunc(time.Millisecond, func() { w.c.Hold(true) })
		require.Equal(t, time.Millisecond+HoldMax, end(t.Context(), true))
		w.c.Hold(true)
		time.AfterFunc(time.Millisecond, func() { w.c.Hold(false) })
		require.Equal(t, time.Millisecond, end(t.Context(), true))

		w.c.Hold(true)
		w.add("id", p, true, tps("t", 2)...)
		ctx, cancel := context.WithTimeout(t.Context(), HoldMax/2)
		defer cancel()
		_, err := w.c.End(ctx, EndRequest{TransactionalID: "id", Producer: p, Commit: true, TV2: true})
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
