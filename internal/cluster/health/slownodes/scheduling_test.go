package slownodes

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestScheduledWaitsBehindRunnableGoroutines(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var other sync.WaitGroup
	defer other.Wait()
	var ran atomic.Bool
	other.Go(func() { ran.Store(true) })
	for i := 0; i < 100 && !ran.Load(); i++ { // the scheduler sometimes resumes the caller first
		scheduled()
	}
	require.True(t, ran.Load())
}
