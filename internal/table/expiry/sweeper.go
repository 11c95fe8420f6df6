package expiry

import (
	"bytes"
	"cmp"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// A step ends once it has read stepBytes, or found stepRows expired rows or stepKeyBytes of their keys.
	stepBytes    = 1 << 20
	stepRows     = 4096
	stepKeyBytes = 256 << 10

	// readBytes is the size of one read, and so of the smallest span of a large log.
	readBytes = 32 << 10

	// The delays before records are read again after a failure.
	removeRetryMillis = 1000
	readRetryMillis   = 60_000
	// unconfirmedRetryMillis is the longest delay for an expired row that waits for the clock to be confirmed.
	unconfirmedRetryMillis = 300_000
)

// Partition is the part of *store.Partition that a Sweeper reads.
type Partition interface {
	LogStart() base.Offset
	LastStable() base.Offset
	Read(f *storetype.Fetch, from base.Offset, maxBytes int) error
	NextBatch(after base.Offset) (base.Offset, error)
	Row(key []byte) (r storetype.Row, ok bool, err error)
}

// Sweeper finds the expired rows of one partition. It reads each record when it is new, and again
// when a deadline in its span has passed. It is not safe for concurrent use.
type Sweeper struct {
	TTL TTL // must not change

	next        base.Offset // the index covers the records below it
	index       index
	now         int64 // of the last step
	lag         int64 // of the confirmed time, at the last step
	corrections int   // their number at the last step
}

// Result describes a step.
type Result struct {
	// More reports whether the step ended at a limit, so that further rows may have expired.
	More bool
	// WastedBytes is the size of the records that were read again before they were due.
	WastedBytes int
	// Unconfirmed reports an expired row that stays until the clock is confirmed.
	Unconfirmed bool
	// Malformed reports whether a new record, at offset MalformedAt, has a malformed Header.
	Malformed   bool
	MalformedAt base.Offset
}

// Step does a bounded amount of work. If it finds expired rows, it calls remove once with their keys.
// A row may have been rewritten by then. After an error, a later step finds the same rows again.
func (s *Sweeper) Step(p Partition, clock clockguard.Reading, d *recordbatch.Decompressor, remove func(keys [][]byte) error) (Result, error) {
	end := p.LastStable() // the records of open transactions are not rows yet
	now, lag := clock.Wall, clock.Wall-clock.Confirmed
	// The replica is being rebuilt, recovery has shortened the log, or the index has the times of a wrong clock.
	if end < s.next || now < s.now-clockguard.Tolerance.Milliseconds() || len(clock.Corrections) > s.corrections {
		*s = Sweeper{TTL: s.TTL}
	}
	if lag < s.lag-clockguard.Tolerance.Milliseconds() { // rows may be waiting for this confirmation
		s.index.expedite(now+unconfirmedRetryMillis, now)
	}
	s.index.add(span{from: s.next, to: end, due: now, unread: true}, now)
	s.next, s.now, s.lag, s.corrections = end, now, lag, len(clock.Corrections)

	st := step{p: p, ttl: s.TTL, clock: clock, decompressor: d}
	var found []span // have expired rows
	var err error
	for err == nil && !st.full() {
		rest, ok := s.index.take(now)
		if !ok {
			break
		}
		rest.from = max(rest.from, p.LogStart())
		if rest.from >= rest.to {
			continue
		}
		var part span
		before := len(st.keys)
		part, err = st.read(rest)
		if err != nil {
			part = unreadable(p, rest, now)
		}
		if len(st.keys) > before && err == nil {
			found = append(found, part)
		} else {
			s.index.add(part, now)
		}
		rest.from = part.to
		s.index.add(rest, now)
	}

	var removeErr error
	if len(st.keys) > 0 {
		removeErr = remove(st.keys)
	}
	for _, part := range found {
		if removeErr != nil {
			part.due = min(part.due, now+removeRetryMillis)
		}
		s.index.add(part, now)
	}
	st.More = st.full()
	return st.Result, cmp.Or(err, removeErr)
}

// unreadable postpones the first batch of a span, so that a corrupt batch does not block the others.
func unreadable(p Partition, s span, now int64) span {
	if next, err := p.NextBatch(s.from); err == nil && next > s.from {
		s.to = min(s.to, next)
	}
	s.due = now + readRetryMillis
	return s
}

// step is the state of a Step.
type step struct {
	Result
	p            Partition
	ttl          TTL
	clock        clockguard.Reading
	decompressor *recordbatch.Decompressor

	fetch           storetype.Fetch
	keys            [][]byte // of the expired rows
	bytes, keyBytes int
}

func (st *step) full() bool { return st.bytes >= stepBytes || st.keysFull() }

func (st *step) keysFull() bool { return len(st.keys) >= stepRows || st.keyBytes >= stepKeyBytes }

// read reads the start of a span and collects its expired rows. It returns the part that it has read,
// which is due at the earliest deadline in the future.
func (st *step) read(s span) (part span, err error) {
	part = span{from: s.from, to: s.to, due: Never}
	// If a later batch is corrupt, the next read starts there and returns the error again.
	if err := st.p.Read(&st.fetch, s.from, readBytes); len(st.fetch.Batches) == 0 {
		return part, err // without an error, compaction has removed the records
	}
	st.bytes += st.fetch.Bytes
	var it recordbatch.Iterator
	for _, batch := range st.fetch.Batches {
		if err := it.Reset(batch, st.decompressor); err != nil {
			return part, err
		}
		for !it.Header().IsControl() && it.Next() {
			r := it.Record()
			if r.Offset >= s.to || st.keysFull() {
				part.to = min(r.Offset, s.to)
				return part, nil
			}
			if r.Offset < s.from {
				continue
			}
			pending, err := st.visit(r, s.unread)
			if err != nil {
				return part, err
			}
			part.due = min(part.due, pending)
		}
		if err := it.Err(); err != nil {
			return part, err
		}
		part.to = min(it.Header().NextOffset(), s.to)
		if part.to == s.to {
			break
		}
	}
	return part, nil
}

// visit collects the row of a record if it has expired. It returns the record's deadline if that is in
// the future, and otherwise Never.
func (st *step) visit(r *recordbatch.Record, unread bool) (pending int64, err error) {
	deadline, ok := Never, true
	if r.Key != nil && r.Value != nil {
		deadline, ok = st.ttl.deadline(r)
		deadline = st.ttl.corrected(deadline, r.Timestamp, st.clock.Corrections)
	}
	if !ok && unread {
		st.Malformed, st.MalformedAt = true, r.Offset
	}
	if confirmed := st.clock.ConfirmedFor(r.Timestamp); deadline > confirmed {
		if !unread {
			st.WastedBytes += recordbatch.RecordSizeMax(r.Key, r.Value, nil) + len(r.RawHeaders)
		}
		if deadline <= st.clock.Wall {
			deadline = st.clock.Wall + min(deadline-confirmed, unconfirmedRetryMillis)
			if !st.Unconfirmed {
				st.Unconfirmed, err = st.isRow(r)
			}
		}
		return deadline, err
	}
	ok, err = st.isRow(r)
	if ok {
		st.keys, st.keyBytes = append(st.keys, bytes.Clone(r.Key)), st.keyBytes+len(r.Key)
	}
	return Never, err
}

// isRow reports whether a record is neither superseded nor aborted.
func (st *step) isRow(r *recordbatch.Record) (bool, error) {
	row, ok, err := st.p.Row(r.Key)
	return ok && row.Offset == r.Offset, err
}
