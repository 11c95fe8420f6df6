package mirror

import (
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/internal/wire/properties"
)

// wallClock reads the wall clock of the mirror's machine.
type wallClock func() mirrorstate.Time

// brokerClock continues the time that a broker has reported, regardless of the mirror's wall clock.
type brokerClock struct {
	reported int64
	received time.Time // zero if the broker reports no time
	slept    time.Duration
}

// clockOf returns the clock of the broker that has just described a topic.
func clockOf(t *topic) brokerClock {
	ms, err := strconv.ParseInt(t.configs[properties.NodeTime], 10, 64)
	if err != nil {
		return brokerClock{}
	}
	return brokerClock{ms, time.Now(), clockguard.Slept()}
}

func (c *brokerClock) isKnown() bool { return !c.received.IsZero() }

// nowOr returns the broker's time, or own if that is unknown.
func (c *brokerClock) nowOr(own int64) int64 {
	if !c.isKnown() {
		return own
	}
	return c.reported + (time.Since(c.received) + clockguard.Slept() - c.slept).Milliseconds()
}

// now returns the time by which the target's retention applies to copies. A target that is behind both other clocks is
// likely to be corrected.
func (r *route) now(wall wallClock) int64 {
	own := int64(wall())
	return max(r.target.clock.nowOr(own), min(own, r.source.clock.nowOr(own)))
}

// sourceNow returns the time by which the source's compaction removes tombstones.
func (r *route) sourceNow(wall wallClock) mirrorstate.Time {
	return mirrorstate.Time(r.source.clock.nowOr(int64(wall())))
}
