package mirror

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// originals is the records of a partition that are copied, and wait for DeleteAfter.
type originals struct {
	mirrorstate.Copies
	wall    wallClock
	ticked  time.Time     // when the spans had their ages
	slept   time.Duration // how long the machine had slept, at the last jump of the wall clock
	resumed int64         // Next, when this run began
	encoded time.Time     // zero if the stored value is outdated
}

// newOriginals continues from a stored value. After a takeover, its time is from another machine's clock, and there was
// no downtime.
func newOriginals(wall wallClock, stored string, deleteAfter time.Duration, isTakeover bool) *originals {
	o := &originals{Copies: mirrorstate.DecodeCopies(stored), wall: wall, ticked: time.Now(), slept: clockguard.Slept()}
	o.Period, o.resumed = deleteAfter.Milliseconds(), o.Next
	if isTakeover {
		o.Step(wall())
	} else {
		o.Resume(wall())
	}
	return o
}

// tick brings the ages up to date.
func (o *originals) tick() {
	ran, wall := time.Since(o.ticked).Truncate(time.Millisecond), o.wall()
	o.Run(ran.Milliseconds())
	o.ticked = o.ticked.Add(ran)
	if jump := int64(wall - o.Wall); max(jump, -jump) > clockguard.Tolerance.Milliseconds() {
		slept := clockguard.Slept()
		expected := o.Wall + mirrorstate.Time((slept - o.slept).Milliseconds())
		o.Resume(min(wall, expected))
		o.slept, o.encoded = slept, time.Time{} // a restart must not take a step for downtime
		o.correct(int64(wall - expected))
	}
	o.Step(wall)
}

// correct applies a step of the wall clock to the ages on arrival that it has measured. An age may become negative, so
// that opposite steps cancel.
func (o *originals) correct(step int64) {
	for i := range o.Spans {
		if s := &o.Spans[i]; s.Next > o.resumed && s.End > 0 && s.Arrived == 0 {
			s.Oldest += step
		}
	}
}

// add records a span that is copied now, and returns the value to store.
func (o *originals) add(s mirrorstate.Span) string {
	o.tick()
	o.Add(s)
	return o.encode()
}

func (o *originals) encode() string {
	o.encoded = time.Now()
	stored := o.Copies
	stored.Spans = slices.Clone(o.Spans)
	for i, s := range o.Spans {
		stored.Spans[i].Oldest = max(s.Oldest, 0)
	}
	return stored.Encode()
}

// isOutdated reports whether the ages deserve a commit of their own. That happens a few times after the last copy.
func (o *originals) isOutdated() bool {
	return o.encoded.IsZero() || len(o.Spans) > 0 && o.Spans[len(o.Spans)-1].Ran < o.Period &&
		time.Since(o.encoded).Milliseconds() >= o.Period/mirrorstate.SpansPerPeriod
}
