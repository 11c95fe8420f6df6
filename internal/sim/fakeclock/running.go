package fakeclock

import (
	"testing"
	"time"
)

// step is the resolution of a Running clock.
const step = 5 * time.Millisecond

// Running returns a clock that follows the time of the test's synctest bubble until the test ends.
// The test can also advance it, which Raft's own timers do not notice.
func Running(t testing.TB) *Manual {
	clock := NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for tick := time.Tick(step); ; {
			select {
			case <-tick:
				clock.Advance(step)
			case <-stop:
				return
			}
		}
	}()
	t.Cleanup(func() { close(stop); <-stopped })
	return clock
}
