package eventloop

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// openWithDeferred returns a Runtime that supports SubmitDeferred.
func openWithDeferred(t *testing.T, d *disk) *Runtime[*wordCycle] {
	l := open(t, d)
	l.opts.BeginDeferred = func(after *wordCycle) *wordCycle { return &wordCycle{wordMachine: after.wordMachine} }
	return l
}

// enqueue submits the words in order, and returns a function that waits for their errors. Words that
// start with d are deferred.
func enqueue(t *testing.T, l *Runtime[*wordCycle], words ...string) (wait func() []error) {
	var wg sync.WaitGroup
	errs := make([]error, len(words))
	for i, word := range words {
		wg.Go(func() {
			if word[0] == 'd' {
				_, errs[i] = SubmitDeferred(t.Context(), l, 0, func(cy *wordCycle) (int, error) { return cy.add(word), nil })
			} else {
				_, errs[i] = add(t.Context(), l, word)
			}
		})
		synctest.Wait()
	}
	return func() []error {
		wg.Wait()
		return errs
	}
}

func TestSubmitDeferredRunsAfterItsCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{})}
		wait := enqueue(t, openWithDeferred(t, d), "a", "d1", "d2", "d3", "d4", "b")
		for range 4 { // a; b; d1 to d3, which fill a cycle; d4
			d.hold <- struct{}{}
		}
		require.Equal(t, make([]error, 6), wait())
		require.Equal(t, []string{"a", "b", "d1", "d2", "d3", "d4"}, d.has())
	})
}

func TestSubmitDeferredResubmittedAfterFailedCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{})}
		wait := enqueue(t, openWithDeferred(t, d), "a", "d1", "bad")
		close(d.hold)
		errs := wait()
		require.NoError(t, errs[1])
		require.ErrorIs(t, errs[2], errDisk)
		require.Equal(t, []string{"a", "d1"}, d.has())
	})
}

type future chan struct{}

func (f future) Done() <-chan struct{} { return f }

func TestAwaitEndsWithFutureOrUnload(t *testing.T) {
	for _, want := range []error{nil, errNotCoordinator} {
		synctest.Test(t, func(t *testing.T) {
			l, f, result := open(t, &disk{words: []string{"a"}}), make(future), make(chan error, 1)
			go func() {
				_, err := Await(t.Context(), l, 0, func(*wordCycle) (future, error) { return f, nil })
				result <- err
			}()
			synctest.Wait()
			require.Empty(t, result)
			if want == nil {
				close(f)
			}
			l.Unload(0)
			require.Equal(t, want, <-result)
		})
	}
}

func TestNotifyRunsOnlyOnLoadedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{words: []string{"a"}}
		l := open(t, d)
		l.Notify(0, func(cy *wordCycle) { cy.add("dropped") })
		require.NoError(t, l.Load(t.Context(), 0))
		l.Notify(0, func(cy *wordCycle) { cy.add("b") })
		_, err := add(t.Context(), l, "c")
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b", "c"}, d.has())
	})
}

func TestStoppedCalledOncePartitionCanBeReloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, stopped := open(t, &disk{words: []string{"a"}}), make(chan int32, 2)
		l.opts.Stopped = func(number int32) {
			if l.running(number) == nil {
				stopped <- number
			}
		}
		require.ErrorIs(t, l.Load(t.Context(), 1), errNotCoordinator)
		require.EqualValues(t, 1, <-stopped)
		require.NoError(t, l.Load(t.Context(), 0))
		l.Unload(0)
		require.EqualValues(t, 0, <-stopped)
	})
}
