package base

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWaitMutexLetsVirtualTimePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu WaitMutex
		var holders sync.WaitGroup
		began := time.Now()
		for range 5 {
			holders.Go(func() {
				mu.Lock()
				defer mu.Unlock()
				time.Sleep(time.Second)
			})
		}
		synctest.Wait()
		require.False(t, mu.TryLock())
		holders.Wait()
		require.Equal(t, 5*time.Second, time.Since(began), "one holder at a time")
		require.True(t, mu.TryLock())
		mu.Unlock()
		require.Panics(t, mu.Unlock)
	})
}

// A lost wakeup is a deadlock in the bubble.
func TestWaitMutexUnderContention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu WaitMutex
		var workers sync.WaitGroup
		count := 0
		for range 8 {
			workers.Go(func() {
				for range 10_000 {
					mu.Lock()
					count++
					mu.Unlock()
				}
			})
		}
		workers.Wait()
		require.Equal(t, 80_000, count)
	})
}

func TestWaitOnceBlocksLaterCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var once WaitOnce
		calls, began := 0, time.Now()
		call := func() {
			once.Do(func() {
				calls++
				time.Sleep(time.Second)
			})
		}
		go call()
		synctest.Wait()
		call()
		require.Equal(t, 1, calls)
		require.Equal(t, time.Second, time.Since(began))
	})
}
