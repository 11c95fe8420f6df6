package produce

import (
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// accumulator collects the batches of one partition.
type accumulator struct {
	topic    *Topic
	number   int32
	part     engine.Partition
	full     []*batch // closed, oldest first
	open     *batch   // takes records; nil when there is none
	queued   bool     // in Producer.ready, or held
	underWay int      // batches that were taken and are not complete
	// held says that nothing is taken until what is under way is complete: the first batch
	// of an epoch, one that has to be stored again, or what was sent behind one that failed.
	held bool
	// known says that a batch of the epoch arrived. A partition takes any sequence of a
	// producer that it does not know: a second batch that came through while the first did
	// not would be stored ahead of it.
	known bool
	// retrying says that Producer.retry runs for the partition, and again is what it has to
	// do: batches that were not stored, and those that were sent behind them, in order.
	retrying bool
	again    []*batch

	// Guarded by Producer.order: what the next sealed batch gets.
	id       int64 // the producer's first, until its epochs are used up
	epoch    int16
	sequence int32
}

// tell tells an error of the partition in the program's terms.
func (p *Producer) tell(a *accumulator, err error) error {
	return p.Host.Error(a.topic.Name, a.number, err)
}

// advance takes the sequence past a batch of n records. It wraps from MaxInt32 to 0.
func (a *accumulator) advance(n int32) {
	a.sequence = int32((int64(a.sequence) + int64(n)) & (1<<31 - 1))
}

// recordSizeSlack is by how much recordbatch.RecordSizeMax may be too high.
const recordSizeSlack = 22

// appendLocked puts a record into a batch. size bounds what it takes, with a
// batch header.
func (p *Producer) appendLocked(ctx context.Context, t *target, r *Record, size int64, c completion) error {
	s := t.state
	now := p.Clock.Now()
	ts, err := s.admit(r, int(size), now)
	if err != nil {
		return err
	}
	a, err := p.accumulatorLocked(ctx, t, r, int(size))
	if err != nil {
		return err
	}
	limit := min(p.BatchBytes, s.MaxMessageBytes)
	need := int(size) - recordbatch.HeaderSize
	b := a.open
	if b != nil && b.builder.Size()+need > limit {
		p.closeBatchLocked(a, now)
		b = nil
	}
	if b == nil {
		b = p.openBatchLocked(a, s)
		b.since = now
	}
	if err := b.builder.Append(ts, r.Key, r.Value, r.Headers); err != nil {
		p.dropEmptyLocked(a, b)
		return err
	}
	if b.builder.Len() == 1 && b.builder.Size() > s.MaxMessageBytes {
		// size is a bound; only now it is known.
		bytes := b.builder.Size()
		b.builder.Reset(nil)
		p.dropEmptyLocked(a, b)
		return s.tooLarge(r, bytes)
	}
	b.reserved += size
	if !a.held {
		p.pending += size
	}
	if c.waiter != nil {
		c.record = int32(b.builder.Len() - 1)
		c.timestamp = ts
		p.awaitLocked(b, c)
	}
	if !b.due && (p.Linger == 0 || c.index != Callback) {
		p.makeDueLocked(b)
	} else if !b.due && !p.lingering {
		p.lingering = true
		p.wg.Go(p.lingerLoop)
	}
	return nil
}

// awaitLocked takes note of who waits for a record of an open batch.
func (p *Producer) awaitLocked(b *batch, c completion) {
	if p.Acks == AcksNone {
		p.completeUnacknowledgedLocked(b, c)
		return
	}
	b.completions = append(b.completions, c)
	if c.index == Callback {
		b.hasCallbacks = true
	} else {
		b.calls++
		p.syncWaiting++
	}
}

// openBatchLocked begins a batch.
func (p *Producer) openBatchLocked(a *accumulator, s *State) *batch {
	b := &batch{producer: p, acc: a, topic: s, group: p.groups[len(p.groups)-1]}
	b.group.batches++
	if n := len(p.spareBuilders); n > 0 {
		b.builder = p.spareBuilders[n-1]
		p.spareBuilders = p.spareBuilders[:n-1]
		p.spareBytes -= b.builder.Cap()
	} else {
		b.builder = new(recordbatch.Builder)
	}
	if n := len(p.spareCompletions); n > 0 {
		b.completions = p.spareCompletions[n-1]
		p.spareCompletions = p.spareCompletions[:n-1]
	}
	a.open = b
	if !a.queued {
		a.queued = true
		p.ready = append(p.ready, a)
	}
	return b
}

// closeBatchLocked moves the open batch to the full ones, which do not linger.
func (p *Producer) closeBatchLocked(a *accumulator, now time.Time) {
	b := a.open
	a.open = nil
	b.deadline = now.Add(p.DeliveryTimeout)
	a.full = append(a.full, b)
	if !b.due {
		p.makeDueLocked(b)
	}
}

// makeDueLocked marks a batch that should be stored as soon as it can be.
func (p *Producer) makeDueLocked(b *batch) {
	b.due = true
	if !b.acc.held {
		p.dueCount++
	}
}

// holdLocked keeps what else there is of a partition back. The caller takes it out of
// Producer.ready.
func (p *Producer) holdLocked(a *accumulator) {
	if a.held {
		return
	}
	a.held, a.queued = true, true
	due, bytes := a.waiting()
	p.dueCount -= due
	p.pending -= bytes
}

// endBatchesLocked takes note that batches are complete, and lets their partitions go on
// that were held until then.
func (p *Producer) endBatchesLocked(batches []*batch) {
	for _, b := range batches {
		a := b.acc
		a.underWay--
		if b.err != nil && a.underWay > 0 { // what was sent behind it may have to be stored again
			p.holdLocked(a)
			p.ready = slices.DeleteFunc(p.ready, func(x *accumulator) bool { return x == a })
		}
		a.known = b.err == nil // what failed for good is followed by the next epoch
		p.resumeLocked(a)
	}
}

// resumeLocked lets a partition go on, unless there is something that it is held for.
func (p *Producer) resumeLocked(a *accumulator) {
	if !a.held || a.underWay > 0 || a.retrying {
		return
	}
	a.held = false
	if a.open == nil && len(a.full) == 0 {
		a.queued = false
		return
	}
	p.ready = append(p.ready, a)
	if a.open != nil {
		a.open.due = true // it has lingered with what was under way
	}
	due, bytes := a.waiting()
	p.dueCount += due
	p.pending += bytes
}

// waiting returns how many batches should be stored as soon as they can be, and the bytes
// of all that no round has taken.
func (a *accumulator) waiting() (due int, bytes int64) {
	due = len(a.full)
	for _, b := range a.full {
		bytes += b.reserved
	}
	if b := a.open; b != nil {
		bytes += b.reserved
		if b.due {
			due++
		}
	}
	return due, bytes
}

// dropEmptyLocked forgets an open batch that got no record.
func (p *Producer) dropEmptyLocked(a *accumulator, b *batch) {
	if b.builder.Len() > 0 {
		return
	}
	a.open = nil
	b.group.batches--
	p.endGroupLocked(b.group)
}

// drainLocked takes the batches that are due, about maxRoundBytes of them. Within
// a partition they leave in order.
func (p *Producer) drainLocked() []*batch {
	var out []*batch
	var now time.Time
	if p.Linger > 0 {
		now = p.Clock.Now()
	}
	bytes := int64(0)
	take := func(b *batch) {
		if b.due {
			p.dueCount--
		}
		bytes += b.reserved
		p.takeLocked(b)
		out = append(out, b)
	}
	keep := p.ready[:0]
	for _, a := range p.ready {
		n, most := 0, maxRoundBatches
		if p.ID >= 0 && !a.known {
			most = 1
		}
		for n < len(a.full) && n < most && bytes < maxRoundBytes {
			take(a.full[n])
			n++
		}
		if n == len(a.full) {
			a.full = nil
		} else {
			a.full = a.full[n:]
		}
		if b := a.open; b != nil && a.full == nil && n < most && bytes < maxRoundBytes &&
			(b.due || p.flushing > 0 || now.Sub(b.since) >= p.Linger) {
			take(b)
			a.open = nil
			n++
		}
		if n > 0 && most == 1 {
			p.holdLocked(a)
			continue
		}
		if a.open == nil && a.full == nil {
			a.queued = false
		} else {
			keep = append(keep, a)
		}
	}
	clear(p.ready[len(keep):])
	p.ready = keep
	p.pending -= bytes
	return out
}

// takeLocked takes note that a batch leaves for its partition.
func (p *Producer) takeLocked(b *batch) {
	b.acc.underWay++
	b.awaited = len(b.completions)
	p.syncWaiting -= b.calls
}

// lingerLoop starts a round when the oldest batch has waited for long enough. It
// runs while something lingers.
func (p *Producer) lingerLoop() {
	p.Labels.Set(goroutine.Linger)
	timer := p.Clock.NewTimer(p.Linger)
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-p.stop:
			return
		}
		p.mu.Lock()
		now := p.Clock.Now()
		next := time.Duration(-1)
		for _, a := range p.ready {
			b := a.open
			if b == nil || b.due {
				continue
			}
			if left := p.Linger - now.Sub(b.since); left <= 0 {
				p.makeDueLocked(b)
			} else if next < 0 || left < next {
				next = left
			}
		}
		if p.startLocked() {
			p.wg.Go(p.run)
		}
		if next < 0 {
			p.lingering = false
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		timer.Reset(next)
	}
}
