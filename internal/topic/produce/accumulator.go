package produce

import (
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// accumulator collects the batches of one partition.
type accumulator struct {
	topic     *Topic
	number    int32
	part      engine.Partition
	full      []*batch // closed batches, oldest first
	open      *batch   // accepts records; nil if there is none
	queued    bool     // in Producer.ready, or held
	lastBytes int      // uncompressed size of the last batch that was taken
	inFlight  int      // batches that were taken and have not completed
	// held pauses the partition until its in-flight batches have completed. It is set for the first
	// batch of an epoch, for a batch that needs a retry, and for batches that were sent after a
	// failed batch.
	held bool
	// known is true once a batch of the current epoch has been stored. A partition accepts any
	// sequence number from an unknown producer, so until then a second batch could overtake a first
	// batch that failed.
	known bool
	// retrying is true while Producer.retry runs for the partition. again is its queue: the failed
	// batches and those sent after them, in order.
	retrying bool
	again    []*batch

	// Producer ID, epoch and sequence for the next sealed batch. Guarded by Producer.order.
	id       int64 // Producer.ID until its epochs are exhausted
	epoch    int16
	sequence int32
}

// publicError converts an error of the partition to the root package's error.
func (p *Producer) publicError(a *accumulator, err error) error {
	return p.Host.Error(a.topic.Name, a.number, err)
}

// advance advances the sequence number by n records. It wraps from MaxInt32 to 0.
func (a *accumulator) advance(n int32) {
	a.sequence = int32((int64(a.sequence) + int64(n)) & (1<<31 - 1))
}

// RecordSizeSlack is the most by which recordbatch.RecordSizeMax overestimates.
const RecordSizeSlack = 22

// appendLocked appends a record to its partition's open batch. size is an upper bound on the
// record's size, including a batch header.
func (p *Producer) appendLocked(ctx context.Context, t *Target, r *engine.Record, size int64, c completion) error {
	s := t.State
	if err := s.CheckWritable(r.Topic); err != nil {
		return err
	}
	now := p.clock.now()
	ts, err := s.Admit(r, int(size), s.Now(p.Guard, now))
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
		b.since = p.Clock.Now()
	}
	if end := b.builder.Size() + need; end > b.builder.Cap() {
		p.growLocked(b, end, limit)
	}
	if err := b.builder.Append(ts, r.Key, r.Value, r.Headers); err != nil {
		p.dropEmptyLocked(a, b)
		return err
	}
	if b.builder.Len() == 1 && b.builder.Size() > s.MaxMessageBytes {
		// size was only an upper bound. The exact size is known now.
		bytes := b.builder.Size()
		b.builder.Reset(nil)
		p.dropEmptyLocked(a, b)
		return s.TooLarge(r, bytes)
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

// awaitLocked registers the completion for a record in an open batch.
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

// openBatchLocked starts a new batch.
func (p *Producer) openBatchLocked(a *accumulator, s *State) *batch {
	b := &batch{producer: p, acc: a, topic: s, group: p.groups[len(p.groups)-1]}
	b.group.batches++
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

// closeBatchLocked moves the open batch to a.full. Full batches do not linger.
func (p *Producer) closeBatchLocked(a *accumulator, now time.Time) {
	b := a.open
	a.open = nil
	b.deadline = now.Add(p.DeliveryTimeout)
	a.full = append(a.full, b)
	if !b.due {
		p.makeDueLocked(b)
	}
}

// makeDueLocked marks a batch to be stored as soon as possible.
func (p *Producer) makeDueLocked(b *batch) {
	b.due = true
	if !b.acc.held {
		p.dueCount++
	}
}

// holdLocked pauses a partition's remaining batches. The caller must remove the partition from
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

// endBatchesLocked accounts for completed batches, and resumes the partitions that were held for
// them.
func (p *Producer) endBatchesLocked(batches []*batch) {
	for _, b := range batches {
		a := b.acc
		a.inFlight--
		if b.err != nil && a.inFlight > 0 { // later batches in flight may need a retry
			p.holdLocked(a)
			p.ready = slices.DeleteFunc(p.ready, func(x *accumulator) bool { return x == a })
		}
		a.known = b.err == nil // a permanent failure starts a new epoch
		p.resumeLocked(a)
	}
}

// resumeLocked resumes a held partition, unless it has batches in flight or is retrying.
func (p *Producer) resumeLocked(a *accumulator) {
	if !a.held || a.inFlight > 0 || a.retrying {
		return
	}
	a.held = false
	if a.open == nil && len(a.full) == 0 {
		a.queued = false
		return
	}
	p.ready = append(p.ready, a)
	if a.open != nil {
		a.open.due = true // it has already lingered while the partition was held
	}
	due, bytes := a.waiting()
	p.dueCount += due
	p.pending += bytes
}

// waiting returns the number of due batches, and the bytes of all batches that no dispatch has taken.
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

// dropEmptyLocked discards the open batch if it is empty.
func (p *Producer) dropEmptyLocked(a *accumulator, b *batch) {
	if b.builder.Len() > 0 {
		return
	}
	a.open = nil
	p.guessed -= b.guessed
	b.release()
	b.group.batches--
	p.endGroupLocked(b.group)
}

// drainLocked takes the due batches, up to about maxDispatchBytes. It preserves the order within each
// partition. The partitions that it does not reach go first next time, so that a backlog cannot starve them.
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
	keep, unreached := p.ready[:0], []*accumulator(nil)
	for i, a := range p.ready {
		if bytes >= maxDispatchBytes {
			unreached = p.ready[i:]
			break
		}
		n, most := 0, maxDispatchBatches
		if p.ID >= 0 && !a.known {
			most = 1
		}
		for n < len(a.full) && n < most && bytes < maxDispatchBytes {
			take(a.full[n])
			n++
		}
		if n == len(a.full) {
			a.full = nil
		} else {
			a.full = a.full[n:]
		}
		if b := a.open; b != nil && a.full == nil && n < most && bytes < maxDispatchBytes &&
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
	if len(unreached) > 0 {
		p.ready = slices.Concat(unreached, keep)
	} else {
		clear(p.ready[len(keep):])
		p.ready = keep
	}
	p.pending -= bytes
	return out
}

// takeLocked marks a batch as in flight.
func (p *Producer) takeLocked(b *batch) {
	b.acc.inFlight++
	p.guessed -= b.guessed
	b.acc.lastBytes = b.builder.Size()
	b.records, b.awaited = b.builder.Len(), len(b.completions)
	p.syncWaiting -= b.calls
}

// lingerLoop starts a dispatch when a batch's linger time has expired. It runs as long as any batch is
// lingering.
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
