package history

import (
	"cmp"
	"maps"
	"slices"
)

// window is the number of batches per producer that a partition retains for deduplication.
const window = 5

// checkAcked checks that every replica holds the acknowledged records (invariant 1).
func (c *checker) checkAcked(f *facts) {
	if f.Compacted {
		return
	}
	for _, r := range f.replicas {
		has := make(map[int64]string, len(r.Records))
		for _, rec := range r.Records {
			has[rec.Offset] = rec.Value
		}
		for _, s := range f.sends {
			if s.outcome != OK {
				continue
			}
			for i, v := range s.Values {
				offset := s.offset + int64(i)
				if offset < r.Start {
					continue // covered by invariant 20
				}
				if got, ok := has[offset]; !ok {
					c.violated(1, s.ops, "%s offset %d, acknowledged as %q, is missing on replica %s, which holds [%d, %d)",
						f.Partition, offset, v, r.Name, r.Start, r.End)
				} else if got != v {
					c.violated(1, s.ops, "%s offset %d, acknowledged as %q, is %q on replica %s", f.Partition, offset, v, got, r.Name)
				}
			}
		}
	}
}

// checkReadThenLost checks that every replica holds the records that were read. A record read
// before it was durable could be missing (invariant 9).
func (c *checker) checkReadThenLost(f *facts) {
	if f.Compacted {
		return
	}
	for _, r := range f.replicas {
		has := make(map[int64]bool, len(r.Records))
		for _, rec := range r.Records {
			has[rec.Offset] = true
		}
		reported := make(map[int64]bool)
		for _, i := range f.reads {
			for _, rec := range c.ops[i].Result.Records {
				if rec.Offset >= r.Start && !has[rec.Offset] && !reported[rec.Offset] {
					reported[rec.Offset] = true
					c.violated(9, []int{i}, "%s offset %d was read as %q and is missing on replica %s, which holds [%d, %d)",
						f.Partition, rec.Offset, rec.Value, r.Name, r.Start, r.End)
				}
			}
		}
	}
}

// checkKeys checks that every replica of a compacted topic holds the last value of each key
// (invariant 20).
func (c *checker) checkKeys(f *facts) {
	if !f.Compacted {
		return
	}
	last := make(map[string]*send) // last acknowledged send by key
	for _, s := range f.sends {
		if s.Key != "" && s.outcome == OK && (last[s.Key] == nil || s.offset > last[s.Key].offset) {
			last[s.Key] = s
		}
	}
	for _, r := range f.replicas {
		has := make(map[string]int64)
		for _, rec := range r.Records {
			if s := c.sends[rec.Value]; s != nil {
				has[s.Key] = rec.Offset
			}
		}
		for _, key := range slices.Sorted(maps.Keys(last)) {
			s := last[key]
			at := s.offset + int64(len(s.Values)) - 1
			c.report.Keys++
			if got, ok := has[key]; at >= r.Start && (!ok || got < at) {
				c.violated(20, s.ops, "%s offset %d, acknowledged as %q, is gone from replica %s, which has no later record of key %s", f.Partition, at, s.Values[len(s.Values)-1], r.Name, key)
			}
		}
	}
}

// checkRetries checks sends with several attempts (invariants 4 and 5).
func (c *checker) checkRetries() {
	type key struct {
		Partition
		producer string
	}
	byProducer := make(map[key][]*send)
	for _, s := range c.tries {
		if s.Idempotent {
			byProducer[key{s.Partition, s.Producer}] = append(byProducer[key{s.Partition, s.Producer}], s)
		}
		if !s.Idempotent {
			continue
		}
		for _, i := range s.ops {
			if o := c.ops[i]; o.Outcome == OK && o.Result.Offset != s.offset {
				c.violated(4, s.ops, "%s: attempts of one send were acknowledged at offsets %d and %d", s.Partition, s.offset, o.Result.Offset)
			}
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(byProducer), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Number, b.Number), cmp.Compare(a.producer, b.producer))
	}) {
		sends := byProducer[k]
		slices.SortFunc(sends, func(a, b *send) int { return cmp.Compare(a.Sequence, b.Sequence) })
		for n, s := range sends {
			if !s.Batch {
				continue
			}
			for _, i := range s.ops[1:] {
				// Later batches that were acknowledged before this attempt began.
				var later []int
				for _, l := range sends[n+1:] {
					if l.Batch && l.outcome == OK && l.end < c.ops[i].Start {
						later = append(later, l.ops[0])
					}
				}
				if len(later) >= window && c.ops[i].Outcome == OK {
					c.violated(5, append(slices.Clone(s.ops), later...), "%s: a retry that is %d batches late was acknowledged", s.Partition, len(later))
				}
			}
		}
	}
}

// checkOrder checks that a producer's sends have offsets in send order (invariant 6).
func (c *checker) checkOrder(f *facts) {
	byProducer := make(map[string][]*send)
	for _, s := range f.sends {
		if s.Idempotent {
			byProducer[s.Producer] = append(byProducer[s.Producer], s)
		}
	}
	for _, producer := range slices.Sorted(maps.Keys(byProducer)) {
		sends := byProducer[producer]
		slices.SortFunc(sends, func(a, b *send) int { return cmp.Compare(a.Sequence, b.Sequence) })
		last, lastSend := int64(-1), (*send)(nil)
		for _, s := range sends {
			for i, v := range s.Values {
				at, ok := f.known(s, i)
				if !ok {
					continue
				}
				if at <= last {
					c.violated(6, append(slices.Clone(lastSend.ops), s.ops...), "%s: producer %s sent %q (sequence %d), which is at offset %d, after the record at offset %d",
						f.Partition, producer, v, s.Sequence, at, last)
				}
				last, lastSend = at, s
			}
		}
	}
}

// checkGrowth checks that each send gets an offset above all offsets observed before it began, and
// that the offsets within a replica are in sequence (invariant 7).
func (c *checker) checkGrowth(f *facts) {
	type event struct {
		at     int64 // an offset
		op     int
		s      *send
		starts bool
	}
	var events []event
	for _, s := range f.sends {
		if s.outcome == OK {
			events = append(events, event{at: s.offset, op: s.ops[0], s: s, starts: true})
			for _, i := range s.ops {
				if c.ops[i].Outcome == OK {
					events = append(events, event{at: s.offset + int64(len(s.Values)) - 1, op: i, s: s})
				}
			}
		}
	}
	for _, i := range f.reads {
		if n := len(c.ops[i].Result.Records); n > 0 {
			events = append(events, event{at: c.ops[i].Result.Records[n-1].Offset, op: i})
		}
	}
	slices.SortStableFunc(events, func(a, b event) int {
		at := func(e event) int64 {
			if e.starts {
				return int64(c.ops[e.op].Start)
			}
			return int64(c.ops[e.op].End)
		}
		if at(a) != at(b) {
			return cmp.Compare(at(a), at(b))
		}
		if a.starts != b.starts && a.starts {
			return -1 // a call that starts as another ends is concurrent with it
		}
		return 0
	})
	highest := event{at: -1, op: -1}
	for _, e := range events {
		switch {
		case !e.starts:
			if e.at > highest.at {
				highest = e
			}
		case e.at <= highest.at:
			c.violated(7, append([]int{highest.op}, e.s.ops...), "%s: a send that began when offset %d was known got offset %d", f.Partition, highest.at, e.at)
		}
	}
	for _, r := range f.replicas {
		expected := r.Start
		for _, rec := range r.Records {
			if rec.Offset < expected || (rec.Offset > expected && !f.hasGaps()) || rec.Offset >= r.End {
				c.violated(7, nil, "%s on replica %s, which holds [%d, %d): got offset %d, want %d", f.Partition, r.Name, r.Start, r.End, rec.Offset, expected)
			}
			expected = rec.Offset + 1
		}
		if expected != r.End && !f.hasGaps() {
			c.violated(7, nil, "%s on replica %s ends at offset %d, and its last record is before %d", f.Partition, r.Name, r.End, expected)
		}
	}
}

// checkRemoval compares the replicas' log start offsets with the requested trims (invariant 20).
func (c *checker) checkRemoval(f *facts) {
	asked, done := c.trimmed(f, Never), int64(0)
	for _, i := range f.trims {
		if o := c.ops[i]; o.Outcome == OK {
			done = max(done, o.Action.(Trim).Before)
		}
	}
	for _, r := range f.replicas {
		switch {
		case r.Start > asked && !f.Retained:
			c.violated(20, f.trims, "%s starts at offset %d on replica %s, but was trimmed to at most %d", f.Partition, r.Start, r.Name, asked)
		case r.Start < done:
			c.violated(20, f.trims, "%s starts at offset %d on replica %s, but was trimmed to %d", f.Partition, r.Start, r.Name, done)
		}
	}
	for _, i := range f.reads {
		o := c.ops[i]
		if a := o.Action.(Read); !a.Current || len(o.Result.Records) == 0 {
			continue
		}
		for _, t := range f.trims {
			if tr := c.ops[t]; tr.Outcome == OK && tr.End < o.Start && o.Result.Records[0].Offset < tr.Action.(Trim).Before {
				c.violated(20, []int{t, i}, "%s offset %d was read after it was removed", f.Partition, o.Result.Records[0].Offset)
			}
		}
	}
}

// checkConsumers tracks each consumer's position (invariant 8).
func (c *checker) checkConsumers() {
	type key struct {
		client string
		Partition
	}
	type position struct {
		at int64
		op int // the op that set the position
	}
	positions := make(map[key]position)
	for i, o := range c.ops {
		if o.Outcome != OK {
			continue
		}
		switch a := o.Action.(type) {
		case Seek:
			k := key{o.Client, a.Partition}
			if a.Position == None {
				delete(positions, k)
			} else {
				positions[k] = position{a.Position, i}
			}
		case Read:
			k := key{o.Client, a.Partition}
			f := c.facts(a.Partition)
			due, ok := positions[k]
			if ok && due.at != a.Position {
				c.violated(8, []int{due.op, i}, "%s was at offset %d of %s and read from %d", o.Client, due.at, f.Partition, a.Position)
			}
			expected, last := a.Position, i
			if ok {
				last = due.op
			}
			for _, r := range o.Result.Records {
				switch {
				case r.Offset < expected:
					c.violated(8, []int{last, i}, "%s read offset %d of %s, want %d: moved backwards", o.Client, r.Offset, f.Partition, expected)
				case f.Transactional:
					for at := expected; at < r.Offset; at++ {
						if _, seen := f.at[at]; seen {
							c.violated(8, []int{last, i}, "%s read offset %d of %s, want %d, which was observed elsewhere: gap", o.Client, r.Offset, f.Partition, at)
							break
						}
					}
				case r.Offset > expected && !f.Compacted && !f.Retained && r.Offset > c.trimmed(f, o.End):
					c.violated(8, []int{last, i}, "%s read offset %d of %s, want %d: gap", o.Client, r.Offset, f.Partition, expected)
				}
				expected, last = r.Offset+1, i
			}
			positions[k] = position{expected, i}
		}
	}
}

// checkHashes compares the content of replicas (invariant 15).
func (c *checker) checkHashes() {
	type key struct {
		Partition
		applied uint64
	}
	first := make(map[key]Replica)
	for _, r := range c.replicas {
		if r.Hash == "" {
			continue
		}
		k := key{r.Partition, r.Applied}
		other, ok := first[k]
		if !ok {
			first[k] = r
			continue
		}
		c.report.Hashes++
		if other.Hash != r.Hash {
			c.violated(15, nil, "%s at applied index %d has hash %s on replica %s and %s on replica %s", r.Partition, r.Applied, other.Hash, other.Name, r.Hash, r.Name)
		}
	}
}
