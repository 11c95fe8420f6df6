package vitals

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Each busy goroutine keeps the CPU for at least 10 ms, so a loaded machine only makes the delay longer.
func TestScheduledWaitsBehindBusyGoroutines(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var busy sync.WaitGroup
	var done atomic.Bool
	defer busy.Wait()
	defer done.Store(true)
	for range 15 {
		busy.Go(func() {
			for !done.Load() {
				continue
			}
		})
	}
	var longest time.Duration
	for i := 0; i < 3 && longest < slowMin; i++ { // the scheduler sometimes serves its global queue first
		began := time.Now()
		longest = max(longest, scheduled().Sub(began))
	}
	require.GreaterOrEqual(t, longest, slowMin)
}
