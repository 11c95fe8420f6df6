package produce

import "cmp"

// Waiter receives the results of its records.
type Waiter interface {
	Done(index int32, m Metadata, err error)
}

// Callback is the index for a record whose Waiter is called on a producer goroutine, in offset
// order within each partition. Such a Waiter may be slow, and may call application code.
const Callback = -1

// completion links a record to its Waiter.
type completion struct {
	record    int32 // index in the batch
	index     int32 // index in the synchronous call, or Callback
	timestamp int64
	waiter    Waiter
}

// complete finishes batches that were stored or failed permanently. It notifies their synchronous waiters, queues their
// callbacks, and does not block.
func (p *Producer) complete(batches []*batch) {
	now := p.Clock.Now()
	for _, b := range batches {
		b.release()
		if b.err == nil { // update metrics first, so that a notified waiter sees them
			p.Metrics.Acknowledged(b.bytes, now.Sub(b.since))
		} else {
			p.Metrics.FailedRecords.Add(int64(b.records))
		}
		for i := range b.completions {
			if c := &b.completions[i]; c.index != Callback {
				m, err := b.metadata(c)
				c.waiter.Done(c.index, m, err)
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range batches {
		if b.hasCallbacks {
			p.queueCallbacksLocked(callbackJob{batch: b, group: b.group, bytes: b.reserved})
		}
		if b.err != nil && b.awaited < b.records && p.silentErr == nil {
			p.silentErr = p.publicError(b.acc, b.err)
		}
		p.unsynced = cmp.Or(p.unsynced, b.append.Unsynced)
		p.woken += b.calls
		p.releaseLocked(b.reserved)
		p.batchDoneLocked(b.group)
	}
}

// Fail reports a record that Add rejected, in the same way as an asynchronous failure. It blocks
// while the callback backlog is too large, because a loop of rejected records would otherwise grow
// the queue without bound. It does not block when called from a callback, which would deadlock.
func (p *Producer) Fail(m Metadata, w Waiter, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w == nil {
		if p.silentErr == nil {
			p.silentErr = err
		}
		return
	}
	for p.backlogLocked() && p.Callouts.CheckWait(p) == nil {
		p.progressed.Wait()
	}
	p.queueCallLocked(func() { w.Done(Callback, m, err) })
}

// completeUnacknowledgedLocked completes a record without waiting for it to be stored (acks=0).
func (p *Producer) completeUnacknowledgedLocked(b *batch, c completion) {
	m, err := b.metadata(&c)
	if c.index != Callback {
		c.waiter.Done(c.index, m, err)
		return
	}
	p.queueCallLocked(func() { c.waiter.Done(Callback, m, err) })
}

// spareCompletionsMax and spareCompletionsLenMax limit the number and capacity of the completion
// slices that are kept for reuse.
const spareCompletionsMax, spareCompletionsLenMax = 16, 16 << 10

func (p *Producer) recycleLocked(cs []completion) {
	if len(p.spareCompletions) < spareCompletionsMax && cap(cs) > 0 && cap(cs) <= spareCompletionsLenMax {
		clear(cs)
		p.spareCompletions = append(p.spareCompletions, cs[:0])
	}
}
