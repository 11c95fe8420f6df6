package produce

import (
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/store"
)

const (
	// maxRounds is how many groups of batches are on their way at once: one is
	// built while the one before is fsynced.
	maxRounds = 2
	// pipelineBytes is what must wait for a second round to begin. Below, a
	// second round would only split what one fsync can carry.
	pipelineBytes = 128 << 10
	// maxRoundBytes bounds what one round takes.
	maxRoundBytes = 4 << 20
	// maxRoundBatches bounds what one round takes of a partition. All rounds
	// together must stay within the five batches that a partition remembers of a
	// producer, else a retry of the oldest could not be told from a gap
	// (max.in.flight.requests.per.connection).
	maxRoundBatches = 2
)

// startLocked reserves a round if there is something to do for one.
func (p *Producer) startLocked() bool {
	if p.dueCount == 0 && !(p.flushing > 0 && len(p.ready) > 0) {
		return false
	}
	if p.rounds > 0 && (p.rounds >= maxRounds || p.pending < pipelineBytes) {
		return false
	}
	p.rounds++
	return true
}

// run makes rounds until nothing is left for its slot.
func (p *Producer) run() {
	p.Labels.Set(goroutine.Append)
	for again := true; again; {
		p.runRound()
		again = p.endRound(false)
	}
}

// runInline makes a round on the goroutine of a synchronous caller, unless it
// would have to wait for something that it need not: a disk that its acks do not
// ask for, or longer than its context says.
func (p *Producer) runInline(ctx context.Context) {
	if p.Acks == AcksAll && ctx.Done() == nil && p.order.TryLock() {
		p.runRoundOrdered()
		p.endRound(true) // what has come meanwhile is not for this caller to store
		return
	}
	p.wg.Go(p.run) // Close waits for the caller's records first
}

// endRound frees the slot of a round, and reserves it again if there is more to
// do: for the caller, or for a goroutine of its own.
func (p *Producer) endRound(spawn bool) (again bool) {
	p.gather()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rounds--
	if again = p.startLocked(); again && spawn {
		p.wg.Go(p.run)
	}
	return again
}

// gather lets the synchronous callers that a round has woken run, so that what
// they produce next shares the next round and its fsync: without it the next
// round would begin with the first that came and make the others wait for two. It
// gives up when a few turns brought nobody new.
func (p *Producer) gather() {
	const turnsWithoutNewsMax = 4
	p.mu.Lock()
	expected := p.woken + p.syncWaiting
	p.woken = 0
	before := p.syncWaiting
	p.mu.Unlock()
	if expected < 2 {
		return
	}
	for idle := 0; idle < turnsWithoutNewsMax; {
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

// runRound takes the batches that are due, stores them and completes them.
func (p *Producer) runRound() {
	p.order.Lock()
	p.runRoundOrdered()
}

// runRoundOrdered is runRound for who holds order, which it releases.
func (p *Producer) runRoundOrdered() {
	p.mu.Lock()
	batches := p.drainLocked()
	if len(batches) == 0 {
		p.mu.Unlock()
		p.order.Unlock()
		return
	}
	number := p.nextRound
	p.nextRound++
	p.active = append(p.active, number)
	p.mu.Unlock()

	appends := make([]*engine.Append, 0, len(batches))
	for _, b := range batches {
		if b.err = b.seal(&p.compressor); b.err == nil {
			appends = append(appends, &b.append)
		}
	}
	p.recycleBuilders(batches)
	hooks := store.AppendHooks{Enqueued: p.order.Unlock}
	if p.Acks == AcksLeader {
		hooks.Applied = func() { p.applied(batches) }
	}
	err := p.Appender.Append(appends, hooks)

	p.waitTurn(number)
	done, failing := p.setAside(batches, outcome(batches, err))
	p.beginAnewAfterFailure(done)
	p.complete(done)
	p.mu.Lock()
	p.endBatchesLocked(done)
	for _, a := range failing {
		p.wg.Go(func() { p.retry(a) })
	}
	p.active = p.active[1:]
	p.trimSparesLocked()
	p.turn.Broadcast()
	p.mu.Unlock()
}

// waitTurn returns when the round is the oldest that is not complete. Without it
// the goroutine of a later round could be quicker, and callbacks of a partition
// would run out of order.
func (p *Producer) waitTurn(number uint64) {
	p.mu.Lock()
	for p.active[0] != number {
		p.turn.Wait()
	}
	p.mu.Unlock()
}

// outcome notes what became of the batches and returns those worth a retry. A batch
// that was not stored leaves a gap in the sequence for those that were sent behind it:
// a retry closes it, or they are renumbered.
func outcome(batches []*batch, err error) []*batch {
	var again []*batch
	for _, b := range batches {
		if b.append.Batch == nil {
			continue // it could not be sealed
		}
		if err != nil {
			b.append.Err = err
		}
		if b.err = b.append.Err; b.err == nil {
			continue
		}
		gap := outOfSequence(b.err) &&
			(!b.doubtful || slices.ContainsFunc(again, func(x *batch) bool { return x.acc == b.acc }))
		// A full disk fails a batch at once, unless an earlier attempt may have stored it.
		if gap || engine.IsRetriable(b.err) || b.doubtful && errors.Is(b.err, store.ErrDiskFull) {
			again = append(again, b)
		}
	}
	return again
}

// outOfSequence tells that a partition refused a batch for its place in the sequence, or
// since it has one of a later epoch: nothing of it was stored.
func outOfSequence(err error) bool {
	return errors.Is(err, store.ErrOutOfOrderSequence) || errors.Is(err, store.ErrInvalidProducerEpoch)
}
