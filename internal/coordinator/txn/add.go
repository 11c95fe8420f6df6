package txn

import (
	"context"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// AddRequest adds partitions to a transaction (Kafka's AddPartitionsToTxn, or AddOffsetsToTxn with
// the group's partition of __consumer_offsets).
type AddRequest struct {
	TransactionalID string
	Producer        Producer
	// Partitions are the partitions to write to. The coordinator does not check that they exist.
	Partitions []base.TopicPartition
	// TV2 is set if the client uses transaction.version 2, in which Produce v12 and TxnOffsetCommit
	// v5 add partitions implicitly.
	TV2 bool
	// Arrival is as in InitRequest. It is ignored with TV2, where each transaction has its own
	// epoch.
	Arrival base.Arrival
}

// AddPartitions adds partitions to the open transaction, beginning one if needed.
//
// It fails with a *TransactionError wrapping ErrIDMapping, ErrProducerFenced, ErrConcurrent,
// ErrLimit or ErrLate, or with a *RequestError.
func (c *Coordinator) AddPartitions(ctx context.Context, req AddRequest) error {
	_, err := c.add(ctx, req, false)
	return err
}

// AddPartitionsPlaced is like AddPartitions for an in-process caller that appends to the partitions
// next. If the storage preserves write order, it does not wait for the fsync, because the later
// appends cannot be durable without this record.
func (c *Coordinator) AddPartitionsPlaced(ctx context.Context, req AddRequest) error {
	_, err := c.add(ctx, req, true)
	return err
}

func (c *Coordinator) add(ctx context.Context, req AddRequest, early bool) (struct{}, error) {
	for _, p := range req.Partitions {
		if p.Topic == "" || len(p.Topic) > eventloop.MaxTextBytes || p.Partition < 0 {
			return struct{}{}, &RequestError{"Partitions", "valid topic partitions"}
		}
	}
	return submitForID(ctx, c, req.TransactionalID, early, func(cy *cycle, _ int64) (struct{}, error) { return struct{}{}, cy.add(&req) })
}

func (cy *cycle) add(req *AddRequest) error {
	t, err := cy.current(req)
	if err != nil {
		return err
	}
	no := func(err error, detail string) error {
		return newTransactionError(req.TransactionalID, &req.Producer, t, err, detail)
	}
	// With TV1, all transactions of a process have the same epoch. A request that the client has given up on could
	// arrive after its transaction has ended, and would begin one that the client knows nothing of.
	if !req.TV2 && cy.late(t, req.Arrival) {
		return no(ErrLate, "")
	}
	ongoing := t.state == StateOngoing
	addsNothing := ongoing && !slices.ContainsFunc(req.Partitions, func(p base.TopicPartition) bool { return !t.has(p) })
	if addsNothing {
		return nil
	}
	v := t.value
	v.partitions = join(v.partitions, req.Partitions)
	if n := len(v.partitions); n > cy.c.opts.MaxPartitions {
		return no(ErrLimit, fmt.Sprintf("the transaction would have %d partitions, limit is %d: use smaller transactions", n, cy.c.opts.MaxPartitions))
	}
	// The client has used its current epoch, so a request with the previous one is no longer a retry.
	v.state, v.previous, v.last, v.updated, v.version = StateOngoing, v.producer.ID, none, cy.nowMs(), version(req.TV2)
	if !ongoing {
		v.started = v.updated
	}
	if kv, most := (&record{t.id, &v}).kv(), cy.c.opts.MaxBatchBytes/2; kv.Bytes() > most {
		return no(ErrLimit, fmt.Sprintf("the transaction's partition list takes %d bytes, limit is %d: use smaller transactions", kv.Bytes(), most))
	}
	cy.write(t.id, &v)
	if !ongoing {
		cy.startTimeout(t, cy.now)
	}
	return nil
}

// current returns the transaction if the request's producer owns the transactional id and may
// write.
func (cy *cycle) current(req *AddRequest) (*transaction, error) {
	t := cy.ids[req.TransactionalID]
	no := func(err error) (*transaction, error) {
		return nil, newTransactionError(req.TransactionalID, &req.Producer, t, err, "")
	}
	switch {
	case t == nil:
		return no(ErrIDMapping)
	case t.state.preparing() && req.Producer.ID == t.next:
		// The producer's epochs ran out, and End has given it a new id. That id becomes current only when the markers
		// are written, so the producer must retry instead of failing with ErrIDMapping.
		return no(ErrConcurrent)
	case req.Producer.ID != t.producer.ID:
		return no(ErrIDMapping)
	case req.Producer.Epoch != t.producer.Epoch:
		return no(ErrProducerFenced)
	case t.state.preparing():
		return no(ErrConcurrent)
	}
	return t, nil
}

// version returns a client's transaction.version.
func version(tv2 bool) int16 {
	if tv2 {
		return 2
	}
	return 0
}

// Verify returns the partitions that are not part of the open transaction (KIP-890,
// AddPartitionsToTxn with VerifyOnly). A partition leader calls it before accepting the first batch
// of a transaction, and rejects batches for missing partitions with TRANSACTION_ABORTABLE.
//
// It fails with a *TransactionError wrapping ErrIDMapping, ErrProducerFenced or ErrConcurrent, or
// with a *RequestError.
func (c *Coordinator) Verify(ctx context.Context, req AddRequest) (missing []base.TopicPartition, err error) {
	return submitForID(ctx, c, req.TransactionalID, false, func(cy *cycle, _ int64) ([]base.TopicPartition, error) {
		t, err := cy.current(&req)
		if err != nil {
			return nil, err
		}
		return slices.DeleteFunc(slices.Clone(req.Partitions), t.has), nil
	})
}
