package gather

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// double has a batch double its items, and returns the size of the batch that the caller has served.
func double(p *Point[int, int], item int, leave <-chan struct{}) (result, served int) {
	self, batch := p.Join(item)
	for _, m := range batch {
		p.Reply(2*m.Item, m)
	}
	result, _ = p.Wait(self, leave)
	return result, len(batch)
}

func TestLoneCallerDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Point[int, int]
		began := time.Now()
		for i := range 3 {
			result, served := double(&p, i, nil)
			require.Equal(t, [2]int{2 * i, 1}, [2]int{result, served})
		}
		require.Zero(t, time.Since(began))
	})
}

func TestEachCallerIsInOneBoundedBatch(t *testing.T) {
	for _, window := range []time.Duration{0, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const callers = 2*MembersMax + 10
			p, results, served := Point[int, int]{Window: window}, make([]int, callers), make([]int, callers)
			var all sync.WaitGroup
			for i := range callers {
				all.Go(func() { results[i], served[i] = double(&p, i, nil) })
			}
			all.Wait()
			var sizes []int
			for i, n := range served {
				if require.Equal(t, 2*i, results[i]); n > 0 {
					sizes = append(sizes, n)
				}
			}
			if window > 0 {
				require.ElementsMatch(t, []int{MembersMax, MembersMax, 10}, sizes)
			}
		})
	}
}

// A later batch would wait forever for a member that counts as woken, but never runs.
func TestMembersThatLeaveBlockNoBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Point[int, int]
		left := make(chan struct{})
		close(left)
		var all sync.WaitGroup
		for range 16 {
			all.Go(func() {
				for i := range 500 {
					double(&p, i, left)
				}
			})
		}
		all.Wait()
		require.Equal(t, p.replied, p.resumed)
	})
}

func TestSlowYieldPausesGathering(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Point[int, int]{yield: func() { time.Sleep(slowYield) }}
		for _, want := range []time.Duration{slowYield, 0, slowYield} {
			began := time.Now()
			double(&p, 1, nil)
			require.Equal(t, want, time.Since(began))
			time.Sleep(pauseFactor * slowYield / 2)
		}
	})
}
