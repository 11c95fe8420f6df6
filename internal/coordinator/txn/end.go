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
	case t.inherited && req.Arrival.MayBeSentBefore(cy.since): // it may be meant for an earlier transaction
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
		return Producer{}, ErrConcurrent // the producer got this epoch when it ended the transaction, and is aborting the next one
	case req.Producer.ID != p.ID && !retry:
		return Producer{}, ErrIDMapping
	case req.Producer != p && !retry, retry && (t.state == StateOngoing || t.state == StateEmpty):
		return Producer{}, ErrProducerFenced
	case retry && t.state.committing() != req.Commit:
		return Producer{}, ErrState
	case t.state.preparing():
		return Producer{}, ErrConcurrent
	case retry:
		return p, nil
	case t.state != StateOngoing && req.Commit:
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
		if v.exhausted() {
			v.next = e.fresh
		}
		if !e.fenced {
			v.last = v.producer.Epoch
		}
		v.producer.Epoch = min(v.producer.Epoch, epochMax) + 1
	}
	completed := v
	completed.complete()
	switch {
	case len(v.partitions) == 0:
		cy.write(t.id, &completed)
	case cy.log.SeparateMarkers(v.partitions):
		v.previous = v.producer.ID
		cy.write(t.id, &v)
	default:
		cy.ending = append(cy.ending, cy.markersOf(&v))
		cy.bytes += len(v.partitions) * markerBytes
		cy.write(t.id, &completed)
	}
	return completed.producer
}

// markerBytes is the approximate size of a marker in a commit.
const markerBytes = 128
