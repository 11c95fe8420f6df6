package detach

import (
	"context"
	"io"
	"log/slog"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/goroutine"
)

func newPool(t testing.TB) *Pool {
	p := NewPool(new(goroutine.NewLabels("")), slog.New(slog.DiscardHandler))
	t.Cleanup(p.Close)
	return p
}

func forASecond(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func taking(d time.Duration) func() error {
	return func() error { time.Sleep(d); return io.EOF }
}

func TestPoolReusesGoroutinesUntilIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t)
		runner := func(ctx context.Context) goroutine.ID {
			id, err := Get(ctx, p, 1, func() (goroutine.ID, error) { return goroutine.Current(), nil })
			require.NoError(t, err)
			return id
		}
		require.Equal(t, goroutine.Current(), runner(context.Background()))
		first := runner(t.Context())
		require.NotEqual(t, goroutine.Current(), first)
		require.Equal(t, first, runner(t.Context()))
		began := time.Now()
		p.workers.Wait()
		require.Equal(t, idleMax, time.Since(began))
		p.Close()
		require.Equal(t, goroutine.Current(), runner(t.Context()))
	})
}

func TestPoolOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t)
		require.Equal(t, io.EOF, p.Do(forASecond(t), 1, taking(time.Second+Grace/2)))

		began := time.Now()
		err := p.Do(forASecond(t), 1, func() error {
			time.Sleep(time.Minute)
			return p.Do(context.Background(), 1, taking(0)) // as a hook might
		})
		require.ErrorIs(t, err, ErrOutcomeUnknown)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, context.DeadlineExceeded, p.Do(forASecond(t), 1, func() error { t.Error("overtook"); return nil }))
		require.Equal(t, io.EOF, p.Do(forASecond(t), 2, taking(0)), "another lane")
		require.Equal(t, io.EOF, p.Do(context.Background(), 1, taking(0)))
		require.Equal(t, time.Minute, time.Since(began))
		<-Abandoned(err)

		require.ErrorIs(t, p.Do(forASecond(t), 1, taking(time.Minute)), ErrOutcomeUnknown)
		p.Close()
		require.Equal(t, 2*time.Minute, time.Since(began))
	})
}

func TestPoolWaitsForManyAbandonedOperationsWithoutAllocating(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx, began := newPool(t), forASecond(t), time.Now()
		for i := range time.Duration(100) { // the first to be abandoned ends last
			go func() { _ = p.Do(forASecond(t), 1, taking(time.Hour-i*time.Second)) }()
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Minute)
		op := taking(0)
		require.Zero(t, testing.AllocsPerRun(100, func() { _ = p.Do(ctx, 1, op) })-testing.AllocsPerRun(100, func() { goroutine.Current() }))
		require.Equal(t, io.EOF, p.Do(t.Context(), 1, op))
		require.Equal(t, time.Hour, time.Since(began))
	})
}

func TestPoolPassesOnPanicAndGoexit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t)
		require.PanicsWithValue(t, "hook", func() { _ = p.Do(t.Context(), 1, func() error { panic("hook") }) })
		go func() { t.Error("Do returned", p.Do(t.Context(), 1, func() error { runtime.Goexit(); return nil })) }()
		synctest.Wait()
		require.Equal(t, io.EOF, p.Do(t.Context(), 1, taking(0)))
	})
}

func TestDetachDiscardsLateResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		discarded := make(chan int)
		n, err := Detach(forASecond(t), func() (int, error) { time.Sleep(time.Minute); return 7, nil }, func(n int) { discarded <- n })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, n)
		require.Equal(t, 7, <-discarded)
	})
}

func BenchmarkDo(b *testing.B) {
	p := newPool(b)
	b.ReportAllocs()
	for b.Loop() {
		_ = p.Do(b.Context(), 1, func() error { return nil })
	}
}
