package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Check searches the recorded history for invariant violations. Unfinished calls have the outcome
// Unknown.
func (h *History) Check() *Report {
	c := &checker{
		report:     &Report{Seed: h.seed},
		pieceTime:  h.pieceTime,
		ops:        h.Ops(),
		partitions: make(map[Partition]*facts),
		sends:      make(map[string]*send),
	}
	h.mu.Lock()
	c.replicas = slices.Clone(h.replicas)
	c.topics = maps.Clone(h.topics)
	h.mu.Unlock()
	c.report.Replicas = len(c.replicas)

	c.collectSends()
	c.collectSightings()
	for _, f := range c.sorted() {
		c.checkAcked(f)
		c.checkReadThenLost(f)
		c.checkOrder(f)
		c.checkGrowth(f)
		c.checkRemoval(f)
		c.checkLinear(f)
		c.checkWatermarks(f)
		c.checkKeys(f)
	}
	c.checkTransactions()
	c.checkTopics()
	c.checkRetries()
	c.checkConsumers()
	c.checkHashes()
	c.checkGroups()
	c.checkProgress()
	c.checkDrained()
	return c.report
}

// checker holds the state of one Check call.
type checker struct {
	report     *Report
	pieceTime  time.Duration // timeout of each porcupine run
	ops        []Op          // sorted by start time
	replicas   []Replica
	topics     map[string]Topic
	partitions map[Partition]*facts
	sends      map[string]*send // by value
	tries      []*send          // each send once, sorted by the start of its first attempt
}

// send is a logical send with all of its attempts.
type send struct {
	Send
	ops     []int // the attempts, as indexes into checker.ops
	outcome Outcome
	// start and end bound when the send took effect. start is the start of the first attempt; end
	// is the earliest end of an OK attempt, or Never.
	start, end time.Duration
	offset     int64 // from the first OK attempt
	seenAt     []int64
}

// facts holds the observations about a partition.
type facts struct {
	Partition
	Topic
	sends    []*send
	at       map[int64]sighting  // first sighting of each offset
	of       map[string]sighting // first sighting of each value
	replicas []Replica
	trims    []int // indexes into checker.ops
	reads    []int // successful Read ops
	ends     []int // successful EndOffset ops
	marks    []int // successful HighWatermark ops
}

// hasGaps reports whether the partition may have offsets without a readable record.
func (f *facts) hasGaps() bool { return f.Compacted || f.Transactional }

// sighting is one observation of a record.
type sighting struct {
	Record
	op      int    // index into ops, or -1
	replica string // when op is -1
	ack     bool   // op is a Send
}

// facts returns the observations about a partition.
func (c *checker) facts(p Partition) *facts {
	f := c.partitions[p]
	if f == nil {
		f = &facts{Partition: p, Topic: c.topics[p.Topic], at: make(map[int64]sighting), of: make(map[string]sighting)}
		c.partitions[p] = f
	}
	return f
}

// sorted returns the partitions in a deterministic order.
func (c *checker) sorted() []*facts {
	return slices.SortedFunc(maps.Values(c.partitions), func(a, b *facts) int {
		return cmp.Or(cmp.Compare(a.Partition.Topic, b.Partition.Topic), cmp.Compare(a.Number, b.Number))
	})
}

func (c *checker) violated(invariant int, ops []int, format string, args ...any) {
	v := Violation{Invariant: invariant, Text: fmt.Sprintf(format, args...)}
	ops = slices.DeleteFunc(slices.Clone(ops), func(i int) bool { return i < 0 })
	slices.Sort(ops)
	for _, i := range slices.Compact(ops) {
		v.Ops = append(v.Ops, c.ops[i])
	}
	c.report.Violations = append(c.report.Violations, v)
}

// observer names the source of a sighting, for violation messages.
func (c *checker) observer(s sighting) string {
	switch {
	case s.op < 0:
		return "replica " + s.replica
	case s.ack:
		return c.ops[s.op].Client + "'s acknowledgement"
	}
	return c.ops[s.op].Client
}

// collectSends groups the attempts of each send.
func (c *checker) collectSends() {
	type key struct {
		Partition
		producer string
		sequence int64
	}
	byKey := make(map[key]*send)
	for i, o := range c.ops {
		a, ok := o.Action.(Send)
		if !ok {
			continue
		}
		c.report.Sends++
		k := key{a.Partition, a.Producer, a.Sequence}
		s := byKey[k]
		if s == nil {
			s = &send{Send: a, outcome: Failed, start: o.Start, end: Never}
			byKey[k] = s
			c.tries = append(c.tries, s)
			f := c.facts(a.Partition)
			f.sends = append(f.sends, s)
		} else if !slices.Equal(s.Values, a.Values) {
			c.violated(0, []int{s.ops[0], i}, "two sends have the same producer and sequence but different values")
			continue
		}
		s.ops = append(s.ops, i)
		switch o.Outcome {
		case OK:
			c.report.Acked++
			if s.outcome != OK {
				s.outcome, s.offset = OK, o.Result.Offset
			}
			s.end = min(s.end, o.End)
		case Unknown:
			if s.outcome == Failed {
				s.outcome = Unknown
			}
		}
		for _, v := range a.Values {
			if other := c.sends[v]; other != nil && other != s {
				c.violated(0, []int{other.ops[0], i}, "two sends have the value %q", v)
			}
			c.sends[v] = s
		}
	}
}

// collectSightings records every observation of a record and reports invalid ones.
func (c *checker) collectSightings() {
	for i, o := range c.ops {
		if o.Outcome != OK {
			if a, ok := o.Action.(Trim); ok {
				c.facts(a.Partition).trims = append(c.facts(a.Partition).trims, i)
			}
			continue
		}
		switch a := o.Action.(type) {
		case Send:
			for k, v := range a.Values {
				c.see(c.facts(a.Partition), sighting{Record{o.Result.Offset + int64(k), v}, i, "", true})
			}
		case Read:
			f := c.facts(a.Partition)
			f.reads = append(f.reads, i)
			if len(o.Result.Records) > 0 {
				c.report.Reads++
				c.report.RecordsRead += len(o.Result.Records)
			}
			for _, r := range o.Result.Records {
				c.see(f, sighting{r, i, "", false})
			}
		case EndOffset:
			c.report.EndOffsets++
			c.facts(a.Partition).ends = append(c.facts(a.Partition).ends, i)
		case HighWatermark:
			c.report.Watermarks++
			c.facts(a.Partition).marks = append(c.facts(a.Partition).marks, i)
		case Trim:
			c.report.Trims++
			c.facts(a.Partition).trims = append(c.facts(a.Partition).trims, i)
		}
	}
	for _, r := range c.replicas {
		f := c.facts(r.Partition)
		f.replicas = append(f.replicas, r)
		for _, rec := range r.Records {
			c.see(f, sighting{rec, -1, r.Name, false})
		}
	}
	for _, s := range c.tries {
		if s.outcome == Unknown {
			if len(s.seenAt) > 0 {
				c.report.UnknownFound++
			} else {
				c.report.UnknownAbsent++
			}
		}
	}
}

// see records a sighting and reports any conflict with earlier sightings or with the sends
// (invariants 2, 3, 4, 9, 17 and 20).
func (c *checker) see(f *facts, s sighting) {
	if first, ok := f.at[s.Offset]; !ok {
		f.at[s.Offset] = s
	} else if first.Value != s.Value {
		c.violated(2, []int{first.op, s.op}, "%s offset %d is %q for %s and %q for %s",
			f.Partition, s.Offset, first.Value, c.observer(first), s.Value, c.observer(s))
	}
	sent := c.sends[s.Value]
	first, again := f.of[s.Value]
	if !again {
		f.of[s.Value] = s
	}
	switch {
	case sent == nil:
		c.violated(17, []int{s.op}, "%s offset %d is %q for %s, but was never sent", f.Partition, s.Offset, s.Value, c.observer(s))
		return
	case sent.Partition != f.Partition && sent.Partition.Number == f.Number && topicName(sent.Partition.Topic) == topicName(f.Partition.Topic):
		c.violated(20, []int{sent.ops[0], s.op}, "%s offset %d is %q for %s, but was sent to another incarnation of the topic", f.Partition, s.Offset, s.Value, c.observer(s))
		return
	case sent.Partition != f.Partition:
		c.violated(17, []int{sent.ops[0], s.op}, "%s offset %d is %q for %s, but was sent to %s", f.Partition, s.Offset, s.Value, c.observer(s), sent.Partition)
		return
	}
	if again && first.Offset != s.Offset && sent.Idempotent {
		c.violated(4, append([]int{first.op, s.op}, sent.ops...), "%s has %q at offset %d for %s and at offset %d for %s",
			f.Partition, s.Value, first.Offset, c.observer(first), s.Offset, c.observer(s))
	}
	if s.ack {
		return
	}
	if !slices.Contains(sent.seenAt, s.Offset) {
		sent.seenAt = append(sent.seenAt, s.Offset)
	}
	if sent.outcome == Failed {
		c.violated(3, append([]int{s.op}, sent.ops...), "%s offset %d is %q for %s, but its send failed", f.Partition, s.Offset, s.Value, c.observer(s))
	}
	if s.op >= 0 && c.ops[s.op].End < sent.start {
		c.violated(9, []int{s.op, sent.ops[0]}, "%s offset %d was read before %q was sent", f.Partition, s.Offset, s.Value)
	}
	if s.op >= 0 && sent.Idempotent { // a non-idempotent send may add another copy later
		sent.end = min(sent.end, c.ops[s.op].End) // the send had taken effect by then
	}
}

// known returns the offset of a send's i-th value, if it is known.
func (f *facts) known(s *send, i int) (int64, bool) {
	if s.outcome == OK {
		return s.offset + int64(i), true
	}
	at, ok := f.of[s.Values[i]]
	return at.Offset, ok
}

// trimmed returns the highest offset of any Trim that may have taken effect by the given time.
func (c *checker) trimmed(f *facts, by time.Duration) int64 {
	var before int64
	for _, i := range f.trims {
		if o := c.ops[i]; o.Outcome != Failed && o.Start <= by {
			before = max(before, o.Action.(Trim).Before)
		}
	}
	return before
}
