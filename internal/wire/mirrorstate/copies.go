package mirrorstate

import (
	"encoding/base64"
	"encoding/binary"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
)

const (
	// SpansPerPeriod is how many spans cover the period for which originals are kept.
	SpansPerPeriod = 8
	// spansMax bounds the spans of a partition. At the limit, the newest one grows.
	spansMax = SpansPerPeriod + 2

	grace     = int64(clockguard.Grace / time.Millisecond)
	tolerance = int64(clockguard.Tolerance / time.Millisecond)
	// UnsetBefore is the start of 1990. A clock that shows an earlier time has not been set.
	UnsetBefore Time = 631_152_000_000
)

// Copies measures how long ago the records of a source partition were copied. All durations are milliseconds.
//
// It follows the rules of package clockguard, in a form that fits in a commit and can move between machines: running
// time counts at once, and downtime after a grace period. A step of the wall clock never counts.
type Copies struct {
	Period int64 // the age at which a span is due; not stored
	// Full means that the source's disk is full. Downtime then has no grace period, and the oldest span is due at the
	// age PeriodFull. Neither is stored.
	Full       bool
	PeriodFull int64

	Wall  Time   // the wall clock when the spans had their ages
	Next  int64  // the source offset after the newest span, also once that is removed
	Spans []Span // oldest first

	inherited int64 // Next, when the value was decoded
}

// Span is a range of source offsets that were copied at about the same time.
type Span struct {
	Next int64 // the source offset after the span
	// The first copy is the record before offset End in the target partition To. End is 0 if no copy is known.
	To, End int64
	// Arrived is the target's time at that copy, or 0 if the target reports none.
	Arrived int64
	// Oldest is the greatest age that a record had on arrival, by its timestamp.
	Oldest int64

	// Since the last copy, monotonic time has measured Ran, and the wall clock has shown a further Down.
	Ran, Down int64
	// Waited is how long the span has been due if Down counts.
	Waited int64
	// Earlier is how much longer ago than Ran+Down the first copy may have been.
	Earlier int64
}

// AgeMax returns the longest time that may have passed since the span's first copy.
func (s *Span) AgeMax() int64 { return s.Earlier + s.Ran + s.Down }

func (s *Span) fields() [9]*int64 {
	return [...]*int64{&s.Next, &s.To, &s.End, &s.Oldest, &s.Ran, &s.Down, &s.Waited, &s.Earlier, &s.Arrived}
}

// Add records that the offsets before s.Next are copied now.
func (c *Copies) Add(s Span) {
	if s.Next <= c.Next {
		return
	}
	if n := len(c.Spans); n >= spansMax || n > 0 && c.Spans[n-1].AgeMax() < c.Period/SpansPerPeriod {
		last := c.Spans[n-1]
		s.Oldest, s.Earlier = max(s.Oldest, last.Oldest), last.AgeMax()
		if last.End > 0 {
			s.To, s.End, s.Arrived = last.To, last.End, last.Arrived
		}
		c.Spans = c.Spans[:n-1]
	}
	c.Next, c.Spans = s.Next, append(c.Spans, s)
}

// Run accounts for monotonic time.
func (c *Copies) Run(d int64) {
	c.Wall += Time(d)
	for i := range c.Spans {
		s := &c.Spans[i]
		s.Ran += d
		s.Waited += max(min(d, s.Ran+s.Down-c.Period), 0)
	}
}

// Resume accounts for downtime or sleep, after which the wall clock shows now. One downtime serves at most half of
// the grace period, so short runs delete a span once three of them have found it due.
func (c *Copies) Resume(now Time) {
	switch d := int64(now - c.Wall); {
	case d < 0 || c.Wall < UnsetBefore:
		c.Step(now)
	case d <= tolerance:
		c.Run(d)
	default:
		c.Wall = now
		for i := range c.Spans {
			s := &c.Spans[i]
			if s.Ran+s.Down >= c.Period {
				s.Waited += min(d, grace/2)
			}
			s.Down += d
		}
	}
}

// Step accounts for a step of the wall clock to now.
func (c *Copies) Step(now Time) {
	d := int64(now - c.Wall)
	for i := range c.Spans {
		switch s := &c.Spans[i]; {
		case d < -tolerance: // the downtime may have been an error of the clock
			s.Down, s.Waited = max(s.Down+d, 0), 0
		case d > tolerance && s.Next <= c.inherited: // a machine without a battery learns its downtime in this way
			s.Earlier += d
		}
	}
	c.Wall = now
}

// Due returns the oldest spans, as far as they have reached the period.
func (c *Copies) Due() []Span {
	for i, s := range c.Spans {
		if c.Full && i == 0 && s.Ran+s.Down >= c.PeriodFull {
			continue
		}
		if s.Ran < c.Period && (s.Ran+s.Down < c.Period || s.Waited < grace && !c.Full) {
			return c.Spans[:i]
		}
	}
	return c.Spans
}

// Encode returns the value of State.Copies, which is varints in base64:
//
//	Wall | Next | for each span: Next To End Oldest Ran Down Waited Earlier Arrived
func (c *Copies) Encode() string {
	if c.Next == 0 {
		return ""
	}
	b := binary.AppendVarint(binary.AppendVarint(nil, int64(c.Wall)), c.Next)
	for i := range c.Spans {
		for _, field := range c.Spans[i].fields() {
			b = binary.AppendVarint(b, *field)
		}
	}
	return base64.RawStdEncoding.EncodeToString(b)
}

// DecodeCopies is the inverse of Encode. An invalid value has no spans, so that its records count as copied now.
func DecodeCopies(text string) (c Copies) {
	b, err := base64.RawStdEncoding.DecodeString(text)
	ok := err == nil
	read := func() int64 {
		v, n := binary.Varint(b)
		ok, b = ok && n > 0 && v >= 0, b[max(n, 0):]
		return v
	}
	c.Wall, c.Next = Time(read()), read()
	for previous := int64(0); ok && len(b) > 0; {
		var s Span
		for _, field := range s.fields() {
			*field = read()
		}
		ok = ok && previous < s.Next && s.Next <= c.Next && len(c.Spans) < spansMax
		previous, c.Spans = s.Next, append(c.Spans, s)
	}
	c.inherited = c.Next
	if !ok || c.Next == 0 {
		return Copies{}
	}
	return c
}
