package txn

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// InitRequest requests a producer id for a transactional id (Kafka's InitProducerId).
type InitRequest struct {
	TransactionalID string
	// Timeout is how long a transaction may stay open before it is aborted
	// (transaction.timeout.ms), at least a millisecond.
	Timeout time.Duration
	// Expected is the client's current Producer if it is recovering from an error (KIP-360), or nil
	// for a new client.
	Expected *Producer
	// Arrival is zero for a caller in this process. A request that its client may have abandoned before
	// the last applied request of the transactional id fails with ErrLate.
	Arrival base.Arrival
}

// InitProducerID makes the caller the owner of the transactional id and fences the previous owner.
// It bumps the epoch, or assigns a new producer id if the epochs are exhausted. If a transaction is
// open, InitProducerID aborts it and fails with ErrConcurrent; the caller must retry.
//
// It fails with a *TransactionError wrapping ErrConcurrent, ErrProducerFenced (Expected is not
// current), ErrTimeout, ErrLimit or ErrLate, or with a *RequestError.
func (c *Coordinator) InitProducerID(ctx context.Context, req InitRequest) (Producer, error) {
	if req.Timeout < time.Millisecond || req.Timeout > c.opts.MaxTimeout {
		return Producer{}, newTransactionError(req.TransactionalID, req.Expected, nil, ErrTimeout,
			fmt.Sprintf("got %v, transaction.max.timeout.ms allows 1 ms to %v", req.Timeout, c.opts.MaxTimeout))
	}
	if f := req.Expected; f != nil && (f.ID < 0 || f.Epoch < 0) {
		return Producer{}, &RequestError{"Expected", "a producer id and an epoch, or nil"}
	}
	p, err := submitForID(ctx, c, req.TransactionalID, false, func(cy *cycle, fresh int64) (initialized, error) { return cy.init(&req, fresh) })
	if err == nil && p.aborted {
		return Producer{}, newTransactionError(req.TransactionalID, req.Expected, nil, ErrConcurrent, "the open transaction was aborted")
	}
	return p.Producer, err
}

// initialized is the result of cycle.init.
type initialized struct {
	Producer
	aborted bool // an open transaction was aborted, and the id was not assigned yet
}

func (cy *cycle) init(req *InitRequest, fresh int64) (initialized, error) {
	t := cy.ids[req.TransactionalID]
	no := func(err error, detail string) (initialized, error) {
		return initialized{}, newTransactionError(req.TransactionalID, req.Expected, t, err, detail)
	}
	if t == nil {
		if len(cy.ids) >= cy.c.opts.MaxIDs {
			return no(ErrLimit, fmt.Sprintf("partition %d of __transaction_state has %d transactional ids, which is the limit",
				cy.c.PartitionFor(req.TransactionalID), len(cy.ids)))
		}
		if fresh == none {
			return initialized{}, errNeedsID
		}
		return cy.assignProducer(req, value{producer: Producer{ID: fresh}, previous: none, last: none}), nil
	}
	if cy.late(t, req.Arrival) {
		return no(ErrLate, "")
	}
	v := t.value
	expected := req.Expected
	// 0.7.0 has given ordinary producer ids to updaters.
	unmarked := strings.HasPrefix(req.TransactionalID, UpdaterPrefix) && !recordbatch.IsUpdateProducer(v.producer.ID)
	switch {
	case v.state.preparing():
		// The previous transaction is decided, but its markers are still being written. The client retries.
		return no(ErrConcurrent, "")
	case expected != nil && v.retries(*expected):
		// The client presents its own previous epoch, for example because it has missed the response to its last
		// request. It gets the current epoch, without another bump.
		return cy.assignProducer(req, v), nil
	case expected != nil && *expected != v.producer:
		// The client is recovering from an error, but its epoch is outdated: another process may own the id by now, and
		// must not be fenced by its predecessor.
		return no(ErrProducerFenced, "")
	case v.state == StateOngoing:
		// The id's owner has left a transaction open, for example in a crash. The abort bumps the epoch, whatever the
		// client's version, so that its markers fence that owner in the partitions. The caller gets the id when it
		// retries.
		if v.exhausted() && fresh == none {
			return initialized{}, errNeedsID
		}
		cy.finish(t, ending{tv2: true, fresh: fresh, fenced: expected == nil})
		return initialized{aborted: true}, nil
	case v.exhausted() || unmarked:
		if fresh == none {
			return initialized{}, errNeedsID
		}
		v.previous, v.last = v.producer.ID, v.producer.Epoch
		v.producer = Producer{ID: fresh}
	default:
		v.previous, v.last = v.producer.ID, v.producer.Epoch
		v.producer.Epoch++
	}
	// A new process has taken the id. If the previous epoch were remembered, a request of the old process would pass
	// for a retry, and both processes would end up with the new epoch.
	if expected == nil {
		v.last = none
	}
	return cy.assignProducer(req, v), nil
}

// assignProducer records the new owner of the transactional id.
func (cy *cycle) assignProducer(req *InitRequest, v value) initialized {
	cy.write(req.TransactionalID, &value{producer: v.producer, previous: v.previous, next: none, last: v.last, timeout: req.Timeout,
		state: StateEmpty, started: none, updated: cy.nowMs()})
	cy.ids[req.TransactionalID].arrival = req.Arrival
	return initialized{Producer: v.producer}
}

// late reports whether a request may have been abandoned before another request was applied, by
// this coordinator or an earlier one. The epoch cannot show this, because TV1 uses one epoch for
// many transactions. A request that is not late is recorded as the last applied request.
func (cy *cycle) late(t *transaction, a base.Arrival) bool {
	switch {
	case a.Local():
		return false
	case a.MayPrecede(t.arrival) || a.MayBeAbandonedBy(cy.since):
		return true
	}
	t.arrival = a
	return false
}
