package consume

import (
	"context"
	"errors"
	"iter"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// recordsAhead is how many records Records decodes at a time. With Options.BeforeRun, each run can cost a round trip, so it
// has up to recordsPerRoundTrip.
const recordsAhead, recordsPerRoundTrip = 256, 2048

// Records returns an iterator that blocks until the next record is available, and advances the position with each
// record. It yields either a record, which is valid until the loop continues, or an error. engine.ErrClosed,
// ErrConcurrentPoll and the context's error end the iteration.
func (c *Consumer) Records(ctx context.Context) iter.Seq2[*engine.Record, error] {
	return c.records(ctx, func() bool { return false })
}

// RecordsToEnd is like Records, but ends once every unpaused partition has reached the end offset that it had when
// the iteration started.
func (c *Consumer) RecordsToEnd(ctx context.Context) iter.Seq2[*engine.Record, error] {
	return func(yield func(*engine.Record, error) bool) {
		ends, err := c.ends(ctx)
		if err != nil {
			yield(nil, err)
			return
		}
		c.records(ctx, func() bool {
			for _, p := range c.rotation {
				if end, ok := ends[p]; ok && !p.paused && p.Position() < end {
					return false
				}
			}
			return len(c.pendingErrs) == 0 // a recreated topic has replaced partitions that were not at their end
		})(yield)
	}
}

// Between yields the committed records of a partition from an offset on, until it has passed to. It waits for open
// transactions, and also ends if only their markers or aborted records arrive. An error ends the iteration.
func Between(ctx context.Context, env Env, p *catalog.Partition, from, to base.Offset) iter.Seq2[*engine.Record, error] {
	return func(yield func(*engine.Record, error) bool) {
		o := DefaultOptions()
		o.FetchBytes = 64 << 10 // most callers need only the first record
		c := New(env, o)
		defer c.Close()
		cursor, err := c.Assign(p, from)
		if err != nil {
			yield(nil, err)
			return
		}
		for r, err := range c.records(ctx, func() bool { return cursor.Position() >= to }) {
			if err == nil && r.Offset >= to || !yield(r, err) || err != nil {
				return
			}
		}
	}
}

// ends returns the current end offset of each assigned partition.
func (c *Consumer) ends(ctx context.Context) (map[*Cursor]base.Offset, error) {
	if err := c.env.Calls.Begin(ctx); err != nil {
		return nil, c.ended(err)
	}
	defer c.env.Calls.End()
	c.mu.Lock()
	ps, err := c.selectLocked(nil)
	c.mu.Unlock()
	if err != nil {
		return nil, err
	}
	offsets, err := fanout.Map(ps, func(p *Cursor) (base.Offset, error) {
		end, err := c.end(ctx, p.part)
		if catalog.IsGone(err) {
			return math.MaxInt64, nil // never reached; the iteration yields the error
		}
		return end, err
	})
	if err != nil {
		return nil, err
	}
	ends := make(map[*Cursor]base.Offset, len(ps))
	for i, p := range ps {
		ends[p] = offsets[i]
	}
	return ends, nil
}

// end returns the high watermark of a partition, or for read_committed the start of a Kafka client's open transaction below it.
//
// The last stable offset would not do. In a healthy cluster some Update is often open, and RecordsToEnd would miss the
// acknowledged records behind it. An Update ends within seconds, but a client decides how long its transaction lasts.
func (c *Consumer) end(ctx context.Context, p *catalog.Partition) (base.Offset, error) {
	stable, err := p.End(ctx, !c.opts.Uncommitted)
	if err != nil || c.opts.Uncommitted {
		return stable, err
	}
	high, err := p.End(ctx, false)
	for err == nil && stable < high {
		open := stable
		awaitUpdateAt(ctx, c.env, p, open)
		stable, err = p.End(ctx, true)
		if stable == open { // so the transaction is no Update
			return stable, errors.Join(err, ctx.Err())
		}
	}
	return high, err
}

// awaitUpdateAt returns once no open Update withholds an offset, because a read_uncommitted consumer has passed it. It also
// returns at that consumer's first error, which the caller's own read of the offset would meet too.
func awaitUpdateAt(ctx context.Context, env Env, p *catalog.Partition, at base.Offset) {
	o := DefaultOptions()
	o.Uncommitted, o.FetchBytes = true, 1
	c := New(env, o)
	defer c.Close()
	cursor, err := c.Assign(p, at)
	if err != nil {
		return
	}
	for range c.records(ctx, func() bool { return cursor.Position() > at }) {
		return
	}
}

// errAtEnd ends the iteration of RecordsToEnd.
var errAtEnd = errors.New("leat: end of records")

// records is like Records but ends when atEnd, called with c.mu held, returns true.
func (c *Consumer) records(ctx context.Context, atEnd func() bool) iter.Seq2[*engine.Record, error] {
	return func(yield func(*engine.Record, error) bool) {
		if ctx == nil {
			yield(nil, calls.ContextError(ctx))
			return
		}
		buffer := c.takeSpare()
		var rest run // decoded but not yet delivered
		defer func() { c.keep(rest, buffer) }()
		for {
			changes, err := c.nextRun(ctx, buffer, &rest, atEnd)
			switch {
			case err == errAtEnd:
				return
			case err == nil:
				if !c.yieldRun(ctx, &rest, changes, yield) {
					return
				}
			case !yield(nil, err), err == ctx.Err(), err == ErrConcurrentPoll, errors.Is(err, engine.ErrClosed):
				return
			}
		}
	}
}

// nextRun decodes the next run into buffer and stores it in rest. It returns the value of c.changes
// at that time, or errAtEnd if atEnd returns true.
func (c *Consumer) nextRun(ctx context.Context, buffer []engine.Record, rest *run, atEnd func() bool) (changes uint64, err error) {
	err = c.await(ctx, func() (bool, error) {
		changes = c.changes.Load()
		*rest = run{}
		if atEnd() {
			return false, errAtEnd
		}
		out, r, err := c.takeLocked(buffer[:0], cap(buffer))
		*rest = run{p: r.p, at: r.at, next: r.next, records: out}
		if err == nil && len(out) == 0 && atEnd() { // only offset gaps were left
			err = errAtEnd
		}
		return len(out) > 0, err
	})
	return changes, err
}

// yieldRun yields the records of rest until the position or c.changes invalidates them, leaving the
// remainder in rest. It reports whether iteration continues.
func (c *Consumer) yieldRun(ctx context.Context, rest *run, changes uint64, yield func(*engine.Record, error) bool) bool {
	done := ctx.Done()
	p, at, records := rest.p, rest.at, rest.records
	if c.opts.BeforeRun != nil {
		c.opts.BeforeRun(records)
	}
	defer func() {
		c.env.Metrics.Delivered(len(rest.records) - len(records))
		rest.at, rest.records = at, records
	}()
	for len(records) > 0 {
		r := &records[0]
		to := r.Offset + 1
		if len(records) == 1 {
			to = rest.next
		}
		select {
		case <-done:
			return true
		default:
		}
		if c.changes.Load() != changes || !p.position.CompareAndSwap(int64(at), int64(to)) {
			return true
		}
		at, records = to, records[1:]
		if !yield(r, nil) {
			return false
		}
	}
	return true
}

// takeSpare returns a buffer for a run of records.
func (c *Consumer) takeSpare() []engine.Record {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.spare; b != nil {
		c.spare = nil
		return b
	}
	if c.opts.BeforeRun != nil {
		return make([]engine.Record, 0, recordsPerRoundTrip)
	}
	return make([]engine.Record, 0, recordsAhead)
}

// keep reclaims the buffer of an ended Records loop, along with its undelivered records, so that a
// caller who reads one record per loop does not decode the rest again each time.
func (c *Consumer) keep(rest run, buffer []engine.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	if len(rest.records) == 0 || c.left.p != nil || c.assigned[rest.p.tp] != rest.p {
		clear(buffer[:cap(buffer)])
		c.spare = buffer
		return
	}
	c.left, c.leftBuffer = rest, buffer
}

// takeLeftLocked is takeLocked for the records left over from a Records loop.
func (c *Consumer) takeLeftLocked(dst []engine.Record, limit int) ([]engine.Record, run) {
	l := &c.left
	if l.p == nil {
		return dst, run{}
	}
	p := l.p
	if p.paused || p.position.Load() != int64(l.at) || l.at < p.r.LogStart() || p.part.Topic.Deleted() {
		c.dropLeftLocked()
		return dst, run{}
	}
	r := run{p: p, at: l.at, next: l.next}
	n := min(len(l.records), limit-len(dst))
	dst = append(dst, l.records[:n]...)
	if n < len(l.records) {
		r.next = l.records[n-1].Offset + 1
		l.at, l.records = r.next, l.records[n:]
		return dst, r
	}
	c.dropLeftLocked()
	return dst, r
}

func (c *Consumer) dropLeftLocked() {
	clear(c.leftBuffer[:cap(c.leftBuffer)])
	c.spare, c.left, c.leftBuffer = c.leftBuffer, run{}, nil
}
