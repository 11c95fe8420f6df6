package txn

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// partitionState is the state machine of one partition of __transaction_state.
type partitionState struct {
	c     *Coordinator
	ctx   context.Context // canceled when the partition stops
	log   Log
	since time.Time // all requests applied after this time are known; zero for always

	ids  map[string]*transaction
	open map[string]*transaction // transactions in StateOngoing
	// preparing holds the transactions whose markers are written separately from their records.
	preparing map[string]*transaction

	// nextTimeout is at or before the earliest timeout of an open transaction, or zero if none is
	// open.
	nextTimeout time.Time
	nextCheck   time.Time // time of the next check for idle ids

	markers markerWriters
}

var _ eventloop.StateMachine[*cycle] = (*partitionState)(nil)

// cycle collects the writes of the requests that share a commit.
type cycle struct {
	*partitionState
	now     time.Time // monotonic time, for timeouts
	date    time.Time // wall-clock time, for stored timestamps; may jump
	records []KV
	bytes   int
	ending  []Markers
}

var _ eventloop.Cycle = (*cycle)(nil)

// checkInterval is how often idle ids are checked for expiry
// (transaction.remove.expired.transaction.cleanup.interval.ms).
const checkInterval = time.Hour

// open loads a partition.
func (c *Coordinator) open(ctx context.Context, number int32, ended time.Time) (eventloop.StateMachine[*cycle], error) {
	begin := c.steady()
	log, err := c.opts.Logs(ctx, number)
	if err != nil {
		return nil, err
	}
	b := &partitionState{c: c, ctx: ctx, log: log, since: ended, ids: make(map[string]*transaction), open: make(map[string]*transaction),
		preparing: make(map[string]*transaction)}
	if log.Since().After(ended) {
		b.since = log.Since()
	}
	records := 0
	err = log.Replay(ctx, func(key, value []byte) error {
		r, err := decodeRecord(key, value)
		if err != nil {
			return err
		}
		records++
		if r != nil {
			b.apply(r)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	now := c.steady()
	for _, t := range b.open {
		b.startTimeout(t, now) // its producer was using another coordinator until now
		t.inherited = true
	}
	b.nextCheck = now // the program may not run for a whole checkInterval
	b.markers.wake = make(chan struct{}, 1)
	b.writeMarkers()
	if len(b.ids) > 0 {
		c.opts.Logger.Info("loaded transactions", "partition", number, "ids", len(b.ids), "open", len(b.open),
			"ending", len(b.preparing), "records", records, "took", now.Sub(begin))
	}
	return b, nil
}

// apply changes the state. It reads no clock and cannot fail.
func (b *partitionState) apply(r *record) {
	delete(b.open, r.id)
	delete(b.preparing, r.id)
	if r.value == nil {
		delete(b.ids, r.id)
		return
	}
	t := b.ids[r.id]
	if t == nil {
		t = &transaction{id: r.id}
		b.ids[r.id] = t
	}
	t.value = *r.value
	t.inherited = t.inherited && t.state == StateOngoing
	switch {
	case t.state == StateOngoing:
		b.open[r.id] = t
	case t.state.preparing():
		b.preparing[r.id], t.settled = t, make(chan struct{})
	}
}

// startTimeout starts the timeout of an open transaction.
func (b *partitionState) startTimeout(t *transaction, now time.Time) {
	t.ends = now.Add(t.timeout)
	b.checkAgain(t, now)
}

// checkAgain makes sure that abortTimedOut runs in time for an open transaction.
func (b *partitionState) checkAgain(t *transaction, now time.Time) {
	if at := now.Add(min(t.ends.Sub(now), orphanCheckInterval)); b.nextTimeout.IsZero() || at.Before(b.nextTimeout) {
		b.nextTimeout = at
	}
}

// Begin implements eventloop.StateMachine.
func (b *partitionState) Begin() *cycle {
	cy := &cycle{partitionState: b, now: b.c.steady(), date: b.c.opts.Guard.Stamp(b.c.opts.Clock.Now())}
	cy.completeWritten()
	if !b.nextTimeout.IsZero() && !cy.now.Before(b.nextTimeout) {
		cy.abortTimedOut()
	}
	if !cy.now.Before(b.nextCheck) {
		cy.expireIdle()
	}
	return cy
}

// Due implements eventloop.StateMachine.
func (b *partitionState) Due() time.Time {
	if !b.nextTimeout.IsZero() && b.nextTimeout.Before(b.nextCheck) {
		return b.nextTimeout
	}
	return b.nextCheck
}

// Wake implements eventloop.StateMachine.
func (b *partitionState) Wake() <-chan struct{} { return b.markers.wake }

// Empty implements eventloop.StateMachine.
func (b *partitionState) Empty() bool { return len(b.ids) == 0 }

// Close implements eventloop.StateMachine.
func (b *partitionState) Close() { b.markers.wg.Wait() }

// Commit implements eventloop.StateMachine.
func (b *partitionState) Commit(ctx context.Context, cy *cycle, placed func()) error {
	var err error
	if len(cy.ending) > 0 {
		err = b.log.Finish(ctx, cy.records, cy.ending, placed)
	} else {
		err = b.log.Append(ctx, cy.records, placed)
	}
	if err != nil {
		return err
	}
	b.writeMarkers()
	return nil
}

// Written implements eventloop.Cycle.
func (cy *cycle) Written() int { return len(cy.records) }

// Full implements eventloop.Cycle.
func (cy *cycle) Full() bool { return cy.bytes > cy.c.opts.MaxBatchBytes }

func (cy *cycle) nowMs() int64 { return cy.date.UnixMilli() }

// write adds a record to the cycle and applies it.
func (cy *cycle) write(id string, v *value) {
	rec := &record{id, v}
	kv := rec.kv()
	cy.records = append(cy.records, kv)
	cy.bytes += kv.Bytes()
	cy.apply(rec)
}

// newTransactionError returns a *TransactionError. t is nil if the transactional id is unknown.
func newTransactionError(id string, p *Producer, t *transaction, err error, detail string) error {
	e := &TransactionError{TransactionalID: id, Producer: p, State: StateDead, Detail: detail, Err: err}
	if t != nil {
		e.State, e.Current = t.state, t.producer
	}
	return e
}
