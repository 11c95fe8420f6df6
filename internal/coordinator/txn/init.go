package txn

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// InitRequest asks for the producer id of a transactional id (Kafka's InitProducerId).
type InitRequest struct {
	TransactionalID string
	// Timeout is after how long an open transaction is aborted (transaction.timeout.ms), at least a
	// millisecond.
	Timeout time.Duration
	// Former is what the client had until now, if it goes on after an error (KIP-360); nil if it is a
	// new one.
	Former *Producer
	// Arrival is zero for a caller in this process. A request that its client may have abandoned before
	// the last applied request of the transactional id fails with ErrLate.
	Arrival base.Arrival
}

// InitProducerID gives the transactional id to the caller: with the next epoch, or another producer
// id if there is none left, so that who had it before is fenced. If a transaction is open it is
// aborted, and the call fails with ErrConcurrent: it is to be made again.
//
// It fails with a *TransactionError of ErrConcurrent, ErrProducerFenced (Former is not the newest),
// ErrTimeout, ErrLimit or ErrLate, or a *RequestError.
func (c *Coordinator) InitProducerID(ctx context.Context, req InitRequest) (Producer, error) {
	if req.Timeout < time.Millisecond || req.Timeout > c.opts.MaxTimeout {
		return Producer{}, refuse(req.TransactionalID, req.Former, nil, ErrTimeout,
			fmt.Sprintf("%v was asked for, transaction.max.timeout.ms allows 1 ms to %v", req.Timeout, c.opts.MaxTimeout))
	}
	if f := req.Former; f != nil && (f.ID < 0 || f.Epoch < 0) {
		return Producer{}, &RequestError{"Former", "a producer id and an epoch, or nil"}
	}
	p, err := ask(ctx, c, req.TransactionalID, false, func(r *round, fresh int64) (initialized, error) { return r.init(&req, fresh) })
	if err == nil && p.aborted {
		return Producer{}, refuse(req.TransactionalID, req.Former, nil, ErrConcurrent, "it was open and is aborted now")
	}
	return p.Producer, err
}

// initialized is the answer to InitProducerID.
type initialized struct {
	Producer
	aborted bool // an open transaction: nobody is given the id yet
}

func (r *round) init(req *InitRequest, fresh int64) (initialized, error) {
	t := r.ids[req.TransactionalID]
	no := func(err error, detail string) (initialized, error) {
		return initialized{}, refuse(req.TransactionalID, req.Former, t, err, detail)
	}
	if t == nil {
		if len(r.ids) >= r.c.opts.MaxIDs {
			return no(ErrLimit, fmt.Sprintf("partition %d of __transaction_state has %d transactional ids, the most that it may have",
				r.c.PartitionFor(req.TransactionalID), len(r.ids)))
		}
		if fresh == none {
			return initialized{}, errNeedsID
		}
		return r.give(req, value{producer: Producer{ID: fresh}, previous: none, last: none}), nil
	}
	if r.late(t, req.Arrival) {
		return no(ErrLate, "")
	}
	v := t.value
	former := req.Former
	switch {
	case v.state.preparing():
		return no(ErrConcurrent, "")
	case former != nil && v.retries(*former):
		return r.give(req, v), nil
	case former != nil && *former != v.producer:
		return no(ErrProducerFenced, "")
	case v.state == StateOngoing:
		if v.exhausted() && fresh == none {
			return initialized{}, errNeedsID
		}
		r.finish(t, ending{tv2: true, fresh: fresh, fenced: former == nil})
		return initialized{aborted: true}, nil
	case v.exhausted():
		if fresh == none {
			return initialized{}, errNeedsID
		}
		v.previous, v.last = v.producer.ID, v.producer.Epoch
		v.producer = Producer{ID: fresh}
	default:
		v.previous, v.last = v.producer.ID, v.producer.Epoch
		v.producer.Epoch++
	}
	if former == nil {
		v.last = none
	}
	return r.give(req, v), nil
}

// give writes who has the id now.
func (r *round) give(req *InitRequest, v value) initialized {
	r.write(req.TransactionalID, &value{producer: v.producer, previous: v.previous, next: none, last: v.last, timeout: req.Timeout,
		state: StateEmpty, started: none, updated: r.nowMs()})
	r.ids[req.TransactionalID].arrival = req.Arrival
	return initialized{Producer: v.producer}
}

// late reports whether a request may have been abandoned before one that was applied, by this
// coordinator or an earlier one. The first version of transactions has one epoch for many transactions,
// so the epoch does not show that. A request that is not late becomes the last applied one.
func (r *round) late(t *transaction, a base.Arrival) bool {
	switch {
	case a.Local():
		return false
	case a.MayPrecede(t.arrival) || a.MayBeAbandonedBy(r.since):
		return true
	}
	t.arrival = a
	return false
}
