package history

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// Limits of one porcupine run, whose memory use is quadratic in the number of calls.
const (
	pieceOps  = 1500
	pieceTime = 20 * time.Second
)

// event is a call on a partition, reduced to its relation to the end offset. The model's state is
// the next record's offset, which only grows.
type event struct {
	kind       eventKind
	offset     int64
	start, end time.Duration
	op         int
}

type eventKind uint8

const (
	// appended: the state went from at most offset to offset+1.
	appended eventKind = iota
	// ended: the state was offset.
	ended
	// nothing: the read returned no records, so the state was at most offset.
	nothing
	// something: the read returned a record, so the state was above offset.
	something
)

// key orders events by the state in which they may occur. An event that observes a state sorts
// before the append that ends that state.
func (e event) key() int64 {
	if e.kind == appended {
		return 2*e.offset + 1
	}
	return 2 * e.offset
}

// checkLinear checks that a partition's appends, reads and end offsets are linearizable (invariant
// 16).
func (c *checker) checkLinear(f *facts) {
	events := c.events(f)
	found := false
	if a, b, ok := outOfOrder(events); ok {
		found = true
		c.violated(16, []int{a.op, b.op}, "%s: the second call began after the first ended, but their results are in the opposite order", f.Partition)
	}
	for piece := range slices.Chunk(events, pieceOps) {
		switch r, _ := porcupine.CheckOperationsVerbose(partitionModel(), operations(piece), c.pieceTime); r {
		case porcupine.Unknown:
			c.report.Timeouts++
		case porcupine.Illegal:
			if !found {
				found = true
				c.violated(16, []int{piece[0].op, piece[len(piece)-1].op}, "%s: the %d calls starting at %s are not linearizable", f.Partition, len(piece), seconds(piece[0].start))
			}
		}
	}
}

// events returns the calls on a partition, sorted by start time.
func (c *checker) events(f *facts) []event {
	var events []event
	for _, s := range f.sends {
		if !s.Idempotent && len(s.ops) > 1 {
			continue // may have been appended more than once
		}
		for i, v := range s.Values {
			at, ok := f.known(s, i)
			if !ok || (s.outcome != OK && f.of[v].Offset != at) {
				continue
			}
			events = append(events, event{appended, at, s.start, s.end, s.ops[0]})
		}
	}
	for _, i := range f.ends {
		o := c.ops[i]
		events = append(events, event{ended, o.Result.Offset, o.Start, o.End, i})
	}
	for _, i := range f.reads {
		o := c.ops[i]
		if n := len(o.Result.Records); n > 0 {
			events = append(events, event{something, o.Result.Records[n-1].Offset, o.Start, o.End, i})
		} else if a := o.Action.(Read); a.Current {
			events = append(events, event{nothing, a.Position, o.Start, o.End, i})
		}
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.start, b.start) })
	return events
}

// outOfOrder finds two events where second started after first ended, although second's state
// precedes first's.
//
// States order the events, so an event takes effect no earlier than its own start and the start of
// every event before it in that order. If that time is after the event's end, no linearization
// exists.
func outOfOrder(events []event) (first, second event, found bool) {
	sorted := slices.Clone(events)
	// A record that was read had been appended by the end of that read.
	ends := make(map[int64]event)
	for _, e := range events {
		if e.kind == something {
			if by, ok := ends[e.offset]; !ok || e.end < by.end {
				ends[e.offset] = e
			}
		}
	}
	slices.SortStableFunc(sorted, func(a, b event) int { return cmp.Compare(a.key(), b.key()) })
	latest := event{start: -1}
	for _, e := range sorted {
		switch e.kind {
		case appended:
			if latest.start > e.end {
				return e, latest, true
			}
			if by, ok := ends[e.offset]; ok && (latest.start > by.end || e.start > by.end) {
				if e.start > by.end {
					return by, e, true
				}
				return by, latest, true
			}
		case ended:
			if latest.start > e.end {
				return e, latest, true
			}
		case nothing: // may have occurred in an earlier state
		case something:
			continue
		}
		if e.start > latest.start {
			latest = e
		}
	}
	return event{}, event{}, false
}

// partitionInput is the input of one model step.
type partitionInput struct {
	event
	// before is the highest offset below the event's that an event appended, or -1.
	before int64
}

// partitionModel returns the porcupine model of a partition, whose state is the next offset.
// Offsets that no event appended may be filled at any time by sends outside the events.
func partitionModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return int64(0) },
		Step: func(state, input, _ any) (bool, any) {
			next, in := state.(int64), input.(partitionInput)
			switch in.kind {
			case appended:
				return in.before < next && next <= in.offset, in.offset + 1
			case ended:
				return in.before < next && next <= in.offset, in.offset
			case nothing:
				return next <= in.offset, next
			default:
				return next > in.offset, next
			}
		},
	}
}

// operations converts events to porcupine operations. It omits reads of records whose append is not
// among the events.
func operations(events []event) []porcupine.Operation {
	var offsets []int64
	for _, e := range events {
		if e.kind == appended {
			offsets = append(offsets, e.offset)
		}
	}
	slices.Sort(offsets)
	var ops []porcupine.Operation
	for _, e := range events {
		i := sort.Search(len(offsets), func(i int) bool { return offsets[i] >= e.offset })
		if e.kind == something && (i == len(offsets) || offsets[i] != e.offset) {
			continue
		}
		in := partitionInput{event: e, before: -1}
		if i > 0 {
			in.before = offsets[i-1]
		}
		ops = append(ops, porcupine.Operation{Input: in, Call: int64(e.start), Return: int64(e.end)})
	}
	return ops
}
