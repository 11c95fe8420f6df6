package clockguard

import (
	"fmt"
	"time"
)

// followSlack is how far the clock may differ from that of a followed Guard and still set timestamps.
const followSlack = time.Second

// followed is a Reading of another process, and the monotonic time of its arrival.
type followed struct {
	Reading
	steady int64
}

// Follow makes g continue from the Reading of another process, which is at most age old. A dialed Log thus expires no row
// before its server would, whatever its own clock says.
func (g *Guard) Follow(r Reading, age time.Duration) {
	now, steady := g.source.read()
	a := &agreement{wall: now.UnixMilli(), steady: steady}
	offset := r.Wall - a.wall
	if abs(offset) > (age + followSlack).Milliseconds() { // a smaller difference may be the delay of the response
		a.offset = offset
	}
	if abs(a.offset) > tolerance {
		a.alert = fmt.Sprintf("clock differs from the server's by %v; check the system time of both", duration(abs(a.offset)))
	}
	g.followed.Store(&followed{r, steady})
	g.agreed.Store(a)
}

// Follows reports whether Follow has been called. g may be nil.
func (g *Guard) Follows() bool { return g != nil && g.followed.Load() != nil }

// Outdated is signaled when a Guard that follows needs a new Reading, such as after a step of its clock.
func (g *Guard) Outdated() <-chan struct{} { return g.wake }

func (f *followed) at(steady int64) Reading {
	r, passed := f.Reading, steady-f.steady
	r.Wall, r.Confirmed, r.Reached = r.Wall+passed, r.Confirmed+passed, r.Reached+passed
	return r
}
