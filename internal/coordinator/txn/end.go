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
	// Commit or abort.
	Commit bool
	// TV2 says that the client speaks the second version of transactions: EndTxn 5.
	TV2 bool
	// Arrival is as in AddRequest.
	Arrival base.Arrival
	// Settle is for how long End waits for the markers, where they are written apart: it returns when all
	// are there, or another node is to write the rest. What was decided stands if that takes longer. 0 does
	// not wait.
	Settle time.Duration
}

// End commits or aborts the id's transaction. It returns what the client goes on with: in the second
// version of the protocol the next epoch, or another producer id. A retry gets the same answer.
//
// It fails with a *TransactionError of ErrIDMapping, ErrProducerFenced, ErrState, ErrConcurrent or
// ErrLate, or a *RequestError.
func (c *Coordinator) End(ctx context.Context, req EndRequest) (Producer, error) {
	if req.Commit {
		if err := c.gate.Pass(ctx); err != nil {
			return Producer{}, err
		}
	}
	var settled, lost <-chan struct{}
	p, err := ask(ctx, c, req.TransactionalID, false, func(r *round, fresh int64) (Producer, error) {
		t := r.ids[req.TransactionalID]
		err := error(nil)
		p := Producer{}
		if t == nil {
			err = ErrIDMapping
		} else if req.TV2 {
			p, err = r.end(t, &req, fresh)
		} else {
			p, err = r.endFirst(t, &req)
		}
		if err != nil && err != errNeedsID {
			return Producer{}, refuse(req.TransactionalID, &req.Producer, t, err, "")
		}
		if err == nil && t.state.preparing() {
			settled, lost = t.settled, r.ctx.Done()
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

// endFirst is for the first version of the protocol: the epoch stays, so that the result alone tells
// a retry from a mistake.
func (r *round) endFirst(t *transaction, req *EndRequest) (Producer, error) {
	switch {
	case req.Producer.ID != t.producer.ID:
		return Producer{}, ErrIDMapping
	case req.Producer.Epoch != t.producer.Epoch:
		return Producer{}, ErrProducerFenced
	case r.late(t, req.Arrival):
		return Producer{}, ErrLate
	case t.inherited && req.Arrival.MayBeSentBefore(r.since): // it may be meant for an earlier transaction
		return Producer{}, fmt.Errorf("%w: %w", ErrNotAvailable, base.ErrUnordered)
	}
	switch {
	case t.state == StateOngoing:
		return r.finish(t, ending{commit: req.Commit, fresh: none}), nil
	case t.state == StateEmpty || t.state.committing() != req.Commit:
		return Producer{}, ErrState
	case t.state.preparing():
		return Producer{}, ErrConcurrent
	}
	return t.producer, nil
}

// end is for the second version: with each transaction the epoch grows, so that the request's tells
// whether it is for the last one.
func (r *round) end(t *transaction, req *EndRequest, fresh int64) (Producer, error) {
	p := t.producer
	// Kafka takes any request with the epoch before for a retry. Then a producer that was fenced by one
	// of the first version is told the epoch of that, and shares it.
	retry := t.retries(req.Producer)
	switch {
	case t.state.preparing() && (req.Producer == p || req.Producer == Producer{t.next, 0}):
		return Producer{}, ErrConcurrent // it was told so when it ended the transaction, and aborts another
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
	return r.finish(t, ending{commit: req.Commit, tv2: true, fresh: fresh}), nil
}

// ending says how a transaction ends.
type ending struct {
	commit bool
	tv2    bool  // the epoch grows
	fresh  int64 // the producer id that follows if there is no epoch left, or none
	fenced bool  // the producer may not go on: another one wants the id
}

// finish ends a transaction; one that is not open can be aborted by the second version of the
// protocol. It returns who has the id then.
func (r *round) finish(t *transaction, e ending) Producer {
	v := t.value
	v.state, v.updated, v.version, v.last = StatePrepareAbort, r.nowMs(), version(e.tv2), none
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
		r.write(t.id, &completed)
	case r.log.Apart(v.partitions):
		v.previous = v.producer.ID
		r.write(t.id, &v)
	default:
		r.ending = append(r.ending, r.markersOf(&v))
		r.bytes += len(v.partitions) * markerBytes
		r.write(t.id, &completed)
	}
	return completed.producer
}

// markerBytes is about what a marker takes in a commit.
const markerBytes = 128
