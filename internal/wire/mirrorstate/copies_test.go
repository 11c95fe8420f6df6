package mirrorstate

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	minute = 60_000
	hour   = 60 * minute
	day    = 24 * hour
	year   = 365 * day
	today  = 56 * year
)

func TestCopiesBecomeDue(t *testing.T) {
	type event func(*Copies)
	run := func(d int64) event { return func(c *Copies) { c.Run(d) } }
	step := func(d Time) event { return func(c *Copies) { c.Step(c.Wall + d) } }
	restart := func(d Time) event {
		return func(c *Copies) {
			*c = DecodeCopies(c.Encode())
			c.Period = day
			c.Resume(c.Wall + d)
		}
	}
	for name, events := range map[string][]event{ // only the last event makes the span due
		"running":                {run(day - 1), run(1)},
		"quick restarts":         {run(day - minute), restart(minute - 1), restart(1)},
		"downtime":               {restart(30 * day), run(hour - 1), run(1)},
		"short runs":             {restart(day), restart(day), restart(day)},
		"step ahead":             {step(year), run(day - 1), run(1)},
		"step back":              {step(-year), run(day - 1), run(1)},
		"step before a restart":  {step(year), restart(0), run(day - 1), run(1)},
		"ahead at boot":          {restart(year), run(10 * minute), step(-year), run(day - 11*minute), run(minute)},
		"ahead for one run":      {restart(year), restart(-year), run(day - 1), run(1)},
		"ahead twice":            {restart(year), run(50 * minute), step(-year), restart(year), run(50 * minute), run(10 * minute)},
		"unset clock in one run": {restart(-today), restart(today), run(day - 1), run(1)},
	} {
		c := Copies{Period: day, Wall: today}
		c.Add(Span{Next: 5})
		for i, happen := range events {
			require.Empty(t, c.Due(), "%s: before event %d", name, i)
			happen(&c)
		}
		assert.Len(t, c.Due(), 1, name)
	}
}

func TestCopiesOnFullDisk(t *testing.T) {
	c := Copies{Period: day, Full: true, PeriodFull: 4 * hour, Wall: today}
	c.Add(Span{Next: 1})
	c.Run(3 * hour)
	assert.Empty(t, c.Due())
	c.Add(Span{Next: 2})
	c.Run(5 * hour)
	assert.Len(t, c.Due(), 1, "only the oldest span goes early")
	c.Resume(c.Wall + day)
	assert.Len(t, c.Due(), 2, "downtime has no grace period")
}

func TestCopiesOfSteadyStream(t *testing.T) {
	c, deleted := Copies{Period: day, Wall: today}, int64(0)
	for now := int64(1); now < 10*day/minute; now++ { // one record each minute
		c.Run(minute)
		c.Add(Span{Next: now})
		require.LessOrEqual(t, len(c.Spans), spansMax)
		if now > 4*day/minute && now < 7*day/minute { // deletions fail
			continue
		}
		if due := c.Due(); len(due) > 0 {
			deleted, c.Spans = due[len(due)-1].Next, c.Spans[len(due):]
			require.GreaterOrEqual(t, (now-deleted)*minute, int64(day))
		}
		if now < 4*day/minute || now > 9*day/minute {
			require.LessOrEqual(t, (now-deleted)*minute, int64(day+day/SpansPerPeriod))
		}
	}
}

// storedCopies is a value that every later version must read.
const storedCopies = "AhISBAYICgwOEBQ"

func TestCopiesStoredForm(t *testing.T) {
	want := Copies{Wall: 1, Next: 9, inherited: 9, Spans: []Span{{Next: 9, To: 2, End: 3, Oldest: 4, Ran: 5, Down: 6, Waited: 7, Earlier: 8, Arrived: 10}}}
	assert.Equal(t, storedCopies, want.Encode())
	assert.Equal(t, want, DecodeCopies(storedCopies))
	for n := range len(storedCopies) {
		assert.Empty(t, DecodeCopies(storedCopies[:n]).Spans)
	}
}

func FuzzDecodeCopies(f *testing.F) {
	f.Add(storedCopies)
	f.Fuzz(func(t *testing.T, text string) {
		c := DecodeCopies(text)
		require.Equal(t, c, DecodeCopies(c.Encode()))
		for _, s := range c.Spans {
			require.LessOrEqual(t, s.Next, c.Next)
		}
	})
}
