package produce

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Backoff for retries, which wait for a leader or for free space. A leader change ends the backoff
// early.
const (
	retryBackoffMin = 20 * time.Millisecond
	retryBackoffMax = 200 * time.Millisecond
)

// deferRetries hands a dispatch's retriable batches, and the batches sent after them, to their
// partitions' retry queues, so that other partitions need not wait. It returns the finished
// batches, and the partitions for which the caller must start retry after completing those batches.
// The dispatch must be the oldest, and failed must be in the order of batches.
func (p *Producer) deferRetries(batches, failed []*batch) (done []*batch, failing []*accumulator) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(failed) == 0 && p.retrying == 0 {
		return batches, nil
	}
	for _, b := range batches {
		a := b.acc
		if len(failed) > 0 && failed[0] == b {
			failed = failed[1:]
			if !a.retrying {
				a.retrying = true
				p.retrying++
				p.holdLocked(a)
				failing = append(failing, a)
			}
		}
		if a.retrying {
			a.again = append(a.again, b)
		} else {
			done = append(done, b)
		}
	}
	p.ready = slices.DeleteFunc(p.ready, func(a *accumulator) bool { return a.held })
	return done, failing
}

// retry retries the failed batches of a partition, which is held in the meantime. A batch that a
// later dispatch has already sent fails on the sequence gap, joins the retry queue in order, and
// succeeds once the gap is closed.
func (p *Producer) retry(a *accumulator) {
	p.Labels.Set(goroutine.Append)
	var unavailable error
	for batches := p.nextRetry(a, nil); len(batches) > 0; batches = p.nextRetry(a, unavailable) {
		unavailable = p.retryBatches(batches, unavailable)
		p.bumpEpochAfterFailure(batches)
		p.complete(batches)
		p.mu.Lock()
		p.endBatchesLocked(batches)
		p.mu.Unlock()
	}
}

// nextRetry returns the next batches for retryBatches. While the partition is unavailable according
// to the last attempt, it also returns unsent batches, one at a time, because in a dispatch they would
// delay other partitions. When no batch is left, it resumes the partition.
func (p *Producer) nextRetry(a *accumulator, unavailable error) []*batch {
	p.mu.Lock()
	if next := a.again; len(next) > 0 {
		a.again = nil
		p.mu.Unlock()
		return next
	}
	var b *batch
	switch {
	case unavailable == nil || a.inFlight > 0:
	case len(a.full) > 0:
		b, a.full = a.full[0], a.full[1:]
	default:
		b, a.open = a.open, nil
	}
	if b == nil {
		defer p.mu.Unlock()
		a.retrying = false
		p.retrying--
		p.resumeLocked(a)
		if p.startLocked() {
			p.wg.Go(p.run)
		}
		return nil
	}
	p.takeLocked(b)
	p.mu.Unlock()

	if why := p.abandonReason(b); why != nil {
		b.err = fmt.Errorf("%w: %w", why, unavailable)
	} else {
		p.order.Lock()
		b.err = b.seal(&p.compressor)
		p.order.Unlock()
	}
	b.append.Err = unavailable
	return []*batch{b}
}

// retryBatches retries a partition's batches until they are stored, fail permanently, or are
// abandoned. If they are abandoned, it returns the error of the last attempt.
func (p *Producer) retryBatches(batches []*batch, unavailable error) error {
	for _, b := range batches {
		b.append.Finish()
	}
	left := outcome(batches, nil)
	if len(left) == 0 {
		return unavailable
	}
	pause := base.NewBackoff(p.Clock, retryBackoffMin, retryBackoffMax)
	changed := p.Host.LeadersChanged()
	for len(left) > 0 {
		if why := p.abandonReason(left[0]); why != nil {
			if unavailable == nil || !outOfSequence(left[0].err) {
				unavailable = left[0].err
			}
			for _, b := range left { // the first batch leaves a gap that fails the rest
				b.err = fmt.Errorf("%w: %w", why, unavailable)
			}
			return unavailable
		}
		if pause.Wait(p.Host.Draining(), changed) != nil {
			continue
		}
		changed = p.Host.LeadersChanged() // also notice leader changes during the attempt
		p.renumber(left)
		appends := make([]*engine.Append, len(left))
		for i, b := range left {
			b.append.Err = nil
			appends[i] = &b.append
		}
		err := p.Appender.Append(appends, storetype.AppendHooks{})
		for _, a := range appends {
			a.Finish()
		}
		left = outcome(left, err)
		if len(left) > 0 && outOfSequence(left[0].err) {
			p.bumpEpochAfterFailure(left[:1]) // the missing earlier batch has failed permanently
		}
	}
	return nil
}

// renumber moves batches that were sent after a permanently failed batch to the partition's current
// epoch, with new sequence numbers, as Kafka's producer does (KIP-360). It stops at the first batch
// that may have been stored, or may still be, because renumbering that batch could duplicate it.
func (p *Producer) renumber(batches []*batch) {
	p.order.Lock()
	defer p.order.Unlock()
	certain := true
	for _, b := range batches {
		b.maybeStored = b.maybeStored || !outOfSequence(b.err)
		certain = certain && !b.maybeStored
		a, x := b.acc, &b.append
		if !certain || x.Header.ProducerEpoch == a.epoch {
			continue
		}
		recordbatch.SetProducer(x.Batch, a.id, a.epoch, a.sequence)
		recordbatch.Reseal(x.Batch)
		x.Header, _ = recordbatch.ParseHeader(x.Batch) // the batch is known to be valid
		a.advance(x.Header.NumRecords)
	}
}

// abandonReason returns the reason to stop retrying a batch, or nil.
func (p *Producer) abandonReason(b *batch) error {
	now := p.Clock.Now()
	if b.deadline.IsZero() {
		b.deadline = now.Add(p.DeliveryTimeout)
	}
	switch {
	case p.Host.Draining().Err() != nil, p.abandoned.Load():
		return fmt.Errorf("%w before the record was acknowledged", engine.ErrClosed)
	case now.After(b.deadline):
		return fmt.Errorf("%w after %v", ErrDeliveryTimeout, p.DeliveryTimeout)
	}
	return nil
}

// bumpEpochAfterFailure starts a new epoch, with sequence 0, for the partitions of permanently
// failed batches. A failed batch leaves a sequence gap that the current epoch cannot skip
// (KIP-360).
func (p *Producer) bumpEpochAfterFailure(batches []*batch) {
	for _, b := range batches {
		if b.err == nil || b.append.Batch == nil || p.ID < 0 {
			continue
		}
		p.order.Lock()
		if b.acc.epoch == b.append.Header.ProducerEpoch {
			p.nextEpochOrdered(b.acc)
		}
		p.order.Unlock()
	}
}

// nextEpochOrdered bumps a partition's producer epoch. When the epochs are exhausted, it switches
// to a new producer ID, which may block as NewProducer does.
func (p *Producer) nextEpochOrdered(a *accumulator) {
	if a.epoch == math.MaxInt16 {
		id, err := p.Host.NewProducerID(p.Host.Draining())
		if err != nil {
			return // the next batch fails on the gap, which repeats this call
		}
		a.id, a.epoch = id, -1
	}
	a.epoch, a.sequence = a.epoch+1, 0
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastEpoch = max(p.lastEpoch, a.epoch)
}
