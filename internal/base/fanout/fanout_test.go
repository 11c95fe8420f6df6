package fanout

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEachIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, done := time.Now(), make([]bool, 2*width+1)
		Each(len(done), func(i int) {
			time.Sleep(time.Second)
			done[i] = true
		})
		require.NotContains(t, done, false)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

func TestEachPanicsOnCaller(t *testing.T) {
	require.Panics(t, func() { Each(2, func(int) { panic("item") }) })
}

func TestBatchOrdersResponsesAndEqualKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, exists := time.Now(), errors.New("exists")
		var created [3]bool
		var got []error
		var b Batch
		for _, key := range []int{0, 1, 0, 2, 1} {
			b.Add(key, func() (Step, error) {
				if created[key] {
					return nil, exists
				}
				return func() error {
					time.Sleep(time.Second)
					created[key] = true
					return nil
				}, nil
			}, func(err error) { got = append(got, err) })
		}
		b.Flush()
		require.Equal(t, []error{nil, nil, exists, nil, exists}, got)
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}

func TestMapKeepsTheOrderAndStopsAtAnError(t *testing.T) {
	doubled, err := Map([]int{1, 2, 3}, func(n int) (int, error) { return 2 * n, nil })
	require.NoError(t, err)
	require.Equal(t, []int{2, 4, 6}, doubled)

	var calls atomic.Int64
	failure := errors.New("failed")
	_, err = Map(make([]int, 10*width), func(int) (int, error) {
		calls.Add(1)
		return 0, failure
	})
	require.ErrorIs(t, err, failure)
	require.LessOrEqual(t, calls.Load(), int64(width))
}
