package txn

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// EndRequest ends a transaction (Kafka's EndTxn).
type EndRequest struct {
	TransactionalID string
	Producer        Producer
	// Commit is false to abort.
	Commit bool
	// TV2 is set if the client uses transaction.version 2 (EndTxn v5).
	TV2 bool
	// Arrival is as in AddRequest.
	Arrival base.Arrival
	// Settle is how long End waits for markers that are written separately; zero means no wait. End
	// returns earlier once all markers are written or another node takes over. The outcome is final
	// even if the wait times out.
	Settle time.Duration
}

// End commits or aborts the transaction. It returns the Producer that the client must use next;
// with TV2 it has the next epoch or a new producer id. A retry gets the same response.
//
// End fails with a *TransactionError wrapping ErrIDMapping, ErrProducerFenced, ErrState,
// ErrConcurrent or ErrLate, or with a *RequestError.
func (c *Coordinator) End(ctx context.Context, req EndRequest) (Producer, error) {
	// A backup may be waiting for a moment in which no commit is in flight; see Gate.
	if req.Commit {
		if err := c.gate.Wait(ctx); err != nil {
			return Producer{}, err
		}
	}
	var settled, lost <-chan struct{}
	p, err := submitForID(ctx, c, req.TransactionalID, false, func(cy *cycle, fresh int64) (Producer, error) {
		t := cy.ids[req.TransactionalID]
		err := error(nil)
		p := Producer{}
		if t == nil {
			err = ErrIDMapping
		} else if req.TV2 {
			p, err = cy.endTV2(t, &req, fresh)
		} else {
			p, err = cy.endTV1(t, &req)
		}
		if err != nil && err != errNeedsID {
			return Producer{}, newTransactionError(req.TransactionalID, &req.Producer, t, err, "")
		}
		if err == nil && t.state.preparing() {
			settled, lost = t.settled, cy.ctx.Done()
		}
		return p, err
	})
	// The outcome is durable, but read_committed consumers see it only once the markers are written. Without this wait,
	// a client could commit and then fail to read its own records.
	if err == nil && settled != nil && req.Settle > 0 {
		timer := c.opts.Clock.NewTimer(req.Settle)
		defer timer.Stop()
		select {
		case <-settled:
		case <-lost:
		case <-timer.C():
		case <-ctx.Done():
		}
	}
	return p, err
}

// endTV1 implements End for TV1. The epoch does not change, so only the requested outcome
// distinguishes a retry from an invalid request.
func (cy *cycle) endTV1(t *transaction, req *EndRequest) (Producer, error) {
	switch {
	case req.Producer.ID != t.producer.ID:
		return Producer{}, ErrIDMapping
	case req.Producer.Epoch != t.producer.Epoch:
		return Producer{}, ErrProducerFenced
	case cy.late(t, req.Arrival):
		return Producer{}, ErrLate
	case t.inherited && req.Arrival.MayBeSentBefore(cy.since):
		// The open transaction began under the previous coordinator, and the request may be from that time too. It
		// could be a delayed request for an earlier transaction with the same epoch, and would end the wrong one.
		return Producer{}, fmt.Errorf("%w: %w", ErrNotAvailable, base.ErrUnordered)
	}
	switch {
	case t.state == StateOngoing:
		return cy.finish(t, ending{commit: req.Commit, fresh: none}), nil
	case t.state == StateEmpty || t.state.committing() != req.Commit:
		return Producer{}, ErrState
	case t.state.preparing():
		return Producer{}, ErrConcurrent
	}
	// The transaction has already ended with the requested outcome, so the client has missed the response.
	return t.producer, nil
}

// endTV2 implements End for TV2. Each transaction bumps the epoch, so the request's epoch shows
// whether it refers to the previous transaction.
func (cy *cycle) endTV2(t *transaction, req *EndRequest, fresh int64) (Producer, error) {
	p := t.producer
	// Kafka treats any request with the previous epoch as a retry. A producer fenced by a TV1
	// producer would then learn that producer's epoch and share it.
	retry := t.retries(req.Producer)
	switch {
	case t.state.preparing() && (req.Producer == p || req.Producer == Producer{t.next, 0}):
		// The producer has ended a transaction and received this epoch, and now ends the next one. That has to wait
		// until the markers of the first are written.
		return Producer{}, ErrConcurrent
	case req.Producer.ID != p.ID && !retry:
		return Producer{}, ErrIDMapping
	case req.Producer != p && !retry, retry && (t.state == StateOngoing || t.state == StateEmpty):
		// The epoch is not the current one. The previous epoch is accepted only as a retry of the End that bumped it,
		// and in these two states the last change was no End.
		return Producer{}, ErrProducerFenced
	case retry && t.state.committing() != req.Commit:
		// The transaction has ended with the opposite outcome. For example, it timed out before this commit arrived.
		return Producer{}, ErrState
	case t.state.preparing():
		return Producer{}, ErrConcurrent
	case retry:
		// The client has missed the response, and gets the same one again.
		return p, nil
	case t.state != StateOngoing && req.Commit:
		// Without an open transaction, only an abort is allowed. A client whose first write has failed cannot know
		// whether that write began a transaction. Its abort bumps the epoch, so the write cannot begin one later.
		return Producer{}, ErrState
	case t.exhausted() && fresh == none:
		return Producer{}, errNeedsID
	}
	return cy.finish(t, ending{commit: req.Commit, tv2: true, fresh: fresh}), nil
}

// ending describes how a transaction ends.
type ending struct {
	commit bool
	tv2    bool  // bump the epoch
	fresh  int64 // the next producer id if the epochs are exhausted, or none
	fenced bool  // another producer requested the id, so this one may not continue
}

// finish ends a transaction and returns the id's resulting Producer. TV2 can also abort when no
// transaction is open.
func (cy *cycle) finish(t *transaction, e ending) Producer {
	v := t.value
	v.state, v.updated, v.version, v.last = StatePrepareAbort, cy.nowMs(), version(e.tv2), none
	if e.commit {
		v.state = StatePrepareCommit
	}
	if t.state != StateOngoing {
		v.started = v.updated
	}
	if e.tv2 {
		// The markers must still carry the old producer id, with the one epoch that is reserved for this. The producer
		// continues with a new id.
		if v.exhausted() {
			v.next = e.fresh
		}
		// The remembered epoch lets the producer repeat its request, or continue after a timeout. A producer that
		// another process has replaced must do neither.
		if !e.fenced {
			v.last = v.producer.Epoch
		}
		v.producer.Epoch = min(v.producer.Epoch, epochMax) + 1
	}
	completed := v
	completed.complete()
	switch {
	case len(v.partitions) == 0:
		// No marker is needed, so the Prepare state is skipped.
		cy.write(t.id, &completed)
	case cy.log.SeparateMarkers(v.partitions):
		// The markers cannot be in the same write as this record. The outcome is stored first, and writeMarkers sends
		// them once it is durable. If this coordinator fails halfway, its successor finds the record and writes the
		// rest.
		v.previous = v.producer.ID
		cy.write(t.id, &v)
	default:
		// The markers and the final state are one atomic write, so a crash cannot leave the transaction half ended.
		cy.ending = append(cy.ending, cy.markersOf(&v))
		cy.bytes += len(v.partitions) * markerBytes
		cy.write(t.id, &completed)
	}
	return completed.producer
}

// markerBytes is the approximate size of a marker in a commit.
const markerBytes = 128
