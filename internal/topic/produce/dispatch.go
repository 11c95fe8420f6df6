package produce

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// A dispatch takes the due batches of all partitions, and stores them with one call of the Appender.
const (
	// maxDispatches is the maximum number of concurrent dispatches: one is built while the previous one is
	// fsynced.
	maxDispatches = 2
	// pipelineBytes is the amount of pending data that is required to start a second dispatch. With
	// less, a second dispatch would only split what one fsync can handle.
	pipelineBytes = 128 << 10
	// maxDispatchBytes limits the size of a dispatch.
	maxDispatchBytes = 4 << 20
	// maxDispatchBatches limits a dispatch's batches per partition. All dispatches together must stay within
	// the five batches that a partition remembers per producer, or a retry of the oldest would be
	// indistinguishable from a gap (max.in.flight.requests.per.connection).
	maxDispatchBatches = 2
)

// startLocked reserves a dispatch slot if there is work for a new dispatch.
func (p *Producer) startLocked() bool {
	if p.dueCount == 0 && !(p.flushing > 0 && len(p.ready) > 0) {
		return false
	}
	busy := p.dispatches
	if p.syncWaiting > 0 {
		busy -= p.awaitingFsync
	}
	if busy > 0 && (busy >= maxDispatches || p.pending < pipelineBytes) {
		return false
	}
	p.dispatches++
	return true
}

// run runs dispatches until there is no more work for its slot.
func (p *Producer) run() {
	p.Labels.Set(goroutine.Append)
	for again := true; again; {
		p.order.Lock()
		if calls, unsynced := p.runDispatchOrdered(); calls == 0 && unsynced != nil {
			p.awaitFsync(unsynced)
		}
		again = p.endDispatch(false)
	}
}

// awaitFsync keeps the slot of a dispatch that has returned early until its fsync, so that asynchronous records collect as
// with AcksAll. Otherwise a steady stream would get one batch and one commit for each record. Synchronous records pass it.
func (p *Producer) awaitFsync(unsynced storetype.Syncer) {
	p.mu.Lock()
	p.awaitingFsync++
	if p.startLocked() {
		p.wg.Go(p.run)
	}
	p.mu.Unlock()
	_ = unsynced.AwaitDurable(context.Background()) // Flush and the next dispatch report a failure
	p.mu.Lock()
	p.awaitingFsync--
	p.mu.Unlock()
}

// runInline runs a dispatch on a synchronous caller's goroutine. It uses a new goroutine instead if
// the caller waits for no acknowledgement, or could outlast its context.
func (p *Producer) runInline(ctx context.Context) {
	if p.Acks != AcksNone && ctx.Done() == nil && p.order.TryLock() {
		p.runDispatchOrdered()
		p.endDispatch(true) // records added in the meantime are stored on another goroutine
		return
	}
	p.wg.Go(p.run) // Close waits for the caller's records first
}

// endDispatch releases a dispatch slot, and reserves it again if there is more work. The next dispatch then
// runs on a new goroutine if spawn is set, and otherwise must be run by the caller.
func (p *Producer) endDispatch(spawn bool) (again bool) {
	p.gather()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dispatches--
	again = p.startLocked()
	if again && spawn {
		p.wg.Go(p.run)
	}
	return again
}

// gather yields to the synchronous callers that a dispatch has woken, so that their next records share
// the next dispatch and its fsync. Otherwise, that dispatch would start with the first caller, and the
// rest would wait for two fsyncs. It gives up after a few yields without a new record.
func (p *Producer) gather() {
	const idleYieldsMax = 4
	p.mu.Lock()
	expected := p.woken + p.syncWaiting
	p.woken = 0
	before := p.syncWaiting
	p.mu.Unlock()
	if expected < 2 {
		return
	}
	for idle := 0; idle < idleYieldsMax; {
		runtime.Gosched()
		p.mu.Lock()
		now := p.syncWaiting
		p.mu.Unlock()
		if now >= expected {
			return
		}
		if now == before {
			idle++
		} else {
			idle, before = 0, now
		}
	}
}

// runDispatchOrdered takes the batches that are due, stores them and completes them. The caller must hold p.order, which
// the call releases. It returns the number of synchronous records, and a Syncer if it has not waited for the fsync.
func (p *Producer) runDispatchOrdered() (calls int, unsynced storetype.Syncer) {
	p.mu.Lock()
	p.forgetDeletedLocked()
	batches := p.drainLocked()
	if len(batches) == 0 {
		p.mu.Unlock()
		p.order.Unlock()
		return 0, nil
	}
	number := p.nextDispatch
	p.nextDispatch++
	p.active = append(p.active, number)
	p.mu.Unlock()

	appends := make([]*engine.Append, 0, len(batches))
	for _, b := range batches {
		b.err = b.seal(&p.compressor)
		if b.err == nil {
			appends = append(appends, &b.append)
		}
	}
	err := p.Appender.Append(appends, storetype.AppendHooks{Enqueued: p.order.Unlock, Early: p.Acks == AcksLeader})
	for _, b := range batches {
		calls += b.calls
		unsynced = cmp.Or(unsynced, b.append.Unsynced)
	}

	p.waitUntilOldest(number)
	done, failing := p.deferRetries(batches, outcome(batches, err))
	p.bumpEpochAfterFailure(done)
	p.complete(done)
	p.mu.Lock()
	p.endBatchesLocked(done)
	for _, a := range failing {
		p.wg.Go(func() { p.retry(a) })
	}
	p.active = p.active[1:]
	p.progressed.Broadcast()
	p.mu.Unlock()
	return calls, unsynced
}

// waitUntilOldest blocks until the dispatch is the oldest incomplete dispatch. Otherwise a later dispatch could
// overtake it, and a partition's callbacks would run out of order.
func (p *Producer) waitUntilOldest(number uint64) {
	p.mu.Lock()
	for p.active[0] != number {
		p.progressed.Wait()
	}
	p.mu.Unlock()
}

// outcome records the result of each batch and returns the batches to retry. A failed batch leaves
// a sequence gap before the batches sent after it. Either a retry closes the gap, or those batches
// are renumbered.
func outcome(batches []*batch, err error) []*batch {
	var again []*batch
	for _, b := range batches {
		if b.append.Batch == nil {
			continue // sealing failed
		}
		if err != nil {
			b.append.Err = err
		}
		b.err = b.append.Err
		if b.err == nil {
			continue
		}
		gap := outOfSequence(b.err) &&
			(!b.maybeStored || slices.ContainsFunc(again, func(x *batch) bool { return x.acc == b.acc }))
		// A full disk fails a batch immediately, unless an earlier attempt may have stored it.
		if gap || engine.IsRetriable(b.err) || b.maybeStored && errors.Is(b.err, storetype.ErrDiskFull) {
			again = append(again, b)
		}
	}
	return again
}

// outOfSequence reports whether a partition rejected a batch because of its sequence number or a
// stale producer epoch. In both cases, no part of the batch was stored.
func outOfSequence(err error) bool {
	return errors.Is(err, storetype.ErrOutOfOrderSequence) || errors.Is(err, storetype.ErrInvalidProducerEpoch)
}
