package torture

import (
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
)

// wallClock is the system clock with a wall time offset. As on a machine whose clock was stepped,
// monotonic time is unaffected.
type wallClock struct {
	base.SystemClock
	ahead atomic.Int64 // seconds
}

var _ leat.Clock = (*wallClock)(nil)

// Now returns the system time plus the offset.
func (c *wallClock) Now() time.Time { return setWall(time.Now(), c.ahead.Load()) }

// setWall shifts the wall clock of t but not its monotonic reading. time.Time has no method for
// this, so setWall edits its first word, which holds the seconds since 1885 above 30 bits of
// nanoseconds.
func setWall(t time.Time, seconds int64) time.Time {
	*(*uint64)(unsafe.Pointer(&t)) += uint64(seconds) << 30
	return t
}

func TestWallClock(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, seconds := range []int64{0, 3600, -3600} {
		then := setWall(now, seconds)
		if d := then.Sub(now); d != 0 {
			t.Errorf("%d s: %v have passed", seconds, d)
		}
		if d := then.UnixNano() - now.UnixNano(); d != seconds*1e9 {
			t.Errorf("%d s: the time of day moved by %d ns", seconds, d)
		}
	}
}

// clock returns a node's clock, which persists across restarts.
func (r *torture) clock(id int) *wallClock {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clocks[id] == nil {
		r.clocks[id] = new(wallClock)
	}
	return r.clocks[id]
}

// jumpClock steps the clock of a leader or a random node forward or backward by an hour, and then
// in the opposite direction.
func (r *torture) jumpClock() {
	id := r.leader()
	if r.rng.IntN(2) == 0 {
		id, _ = r.others(id)
	}
	hour := int64(3600)
	if r.rng.IntN(2) == 0 {
		hour = -hour
	}
	defer r.queue.DistrustClocks()()
	r.clockJumps.Add(1)
	defer r.clockJumps.Add(1)
	for _, seconds := range []int64{hour, -hour, 0} {
		r.fault("the clock of node %d is %d s ahead", id, seconds)
		r.clock(id).ahead.Store(seconds)
		wait := r.disturb(r.disturbance(0))
		r.hold(700)
		wait()
	}
}
