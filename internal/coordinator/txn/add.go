package txn

import (
	"context"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// AddRequest names partitions of a transaction (Kafka's AddPartitionsToTxn; AddOffsetsToTxn with the
// group's partition of __consumer_offsets).
type AddRequest struct {
	TransactionalID string
	Producer        Producer
	// Partitions are to be written to. Whether they exist is for the caller to know.
	Partitions []TopicPartition
	// TV2 says that the client speaks the second version of transactions (transaction.version 2): it
	// does not add partitions itself, this comes with Produce 12 and TxnOffsetCommit 5.
	TV2 bool
	// Arrival is as in InitRequest. It is looked at in the first version only: in the second each
	// transaction has an epoch of its own.
	Arrival base.Arrival
}

// AddPartitions makes partitions part of the id's transaction, and begins one if none is open.
//
// It fails with a *TransactionError of ErrIDMapping, ErrProducerFenced, ErrConcurrent, ErrLimit or
// ErrLate, or a *RequestError.
func (c *Coordinator) AddPartitions(ctx context.Context, req AddRequest) error {
	_, err := c.add(ctx, req, false)
	return err
}

// AddPartitionsBefore is AddPartitions for who appends to these partitions next, in this process. It
// does not wait for the disk if the storage keeps the order: then what is appended is lost with what
// this has written, or not at all.
func (c *Coordinator) AddPartitionsBefore(ctx context.Context, req AddRequest) error {
	_, err := c.add(ctx, req, true)
	return err
}

func (c *Coordinator) add(ctx context.Context, req AddRequest, early bool) (struct{}, error) {
	for _, p := range req.Partitions {
		if p.Topic == "" || len(p.Topic) > eventloop.MaxTextBytes || p.Partition < 0 {
			return struct{}{}, &RequestError{"Partitions", "partitions of a topic"}
		}
	}
	return ask(ctx, c, req.TransactionalID, early, func(r *round, _ int64) (struct{}, error) { return struct{}{}, r.add(&req) })
}

func (r *round) add(req *AddRequest) error {
	t, err := r.current(req)
	if err != nil {
		return err
	}
	no := func(err error, detail string) error {
		return refuse(req.TransactionalID, &req.Producer, t, err, detail)
	}
	if !req.TV2 && r.late(t, req.Arrival) {
		return no(ErrLate, "")
	}
	ongoing := t.state == StateOngoing
	if ongoing && !slices.ContainsFunc(req.Partitions, func(p TopicPartition) bool { return !t.has(p) }) {
		return nil
	}
	v := t.value
	v.partitions = join(v.partitions, req.Partitions)
	if n := len(v.partitions); n > r.c.opts.MaxPartitions {
		return no(ErrLimit, fmt.Sprintf("it would write to %d partitions, %d are allowed: use smaller transactions", n, r.c.opts.MaxPartitions))
	}
	v.state, v.previous, v.last, v.updated, v.version = StateOngoing, v.producer.ID, none, r.nowMs(), version(req.TV2)
	if !ongoing {
		v.started = v.updated
	}
	if kv, most := (&record{t.id, &v}).kv(), r.c.opts.MaxBatchBytes/2; kv.Bytes() > most {
		return no(ErrLimit, fmt.Sprintf("its partitions take %d bytes, %d are allowed: use smaller transactions", kv.Bytes(), most))
	}
	r.write(t.id, &v)
	if !ongoing {
		r.begins(t, r.now)
	}
	return nil
}

// current returns the id's transaction if the producer has the id and can write.
func (r *round) current(req *AddRequest) (*transaction, error) {
	t := r.ids[req.TransactionalID]
	no := func(err error) (*transaction, error) {
		return nil, refuse(req.TransactionalID, &req.Producer, t, err, "")
	}
	switch {
	case t == nil:
		return no(ErrIDMapping)
	case t.state.preparing() && req.Producer.ID == t.next:
		return no(ErrConcurrent) // it was told that id when the transaction ended
	case req.Producer.ID != t.producer.ID:
		return no(ErrIDMapping)
	case req.Producer.Epoch != t.producer.Epoch:
		return no(ErrProducerFenced)
	case t.state.preparing():
		return no(ErrConcurrent)
	}
	return t, nil
}

// version is the transaction.version of a client.
func version(tv2 bool) int16 {
	if tv2 {
		return 2
	}
	return 0
}

// Verify returns which of the partitions are no part of the id's open transaction: a transactional
// batch for them is refused with TRANSACTION_ABORTABLE (KIP-890, AddPartitionsToTxn with VerifyOnly).
// The leader of a partition asks before it takes the first batch of a transaction.
//
// It fails with a *TransactionError of ErrIDMapping, ErrProducerFenced or ErrConcurrent, or a
// *RequestError.
func (c *Coordinator) Verify(ctx context.Context, req AddRequest) (missing []TopicPartition, err error) {
	return ask(ctx, c, req.TransactionalID, false, func(r *round, _ int64) ([]TopicPartition, error) {
		t, err := r.current(&req)
		if err != nil {
			return nil, err
		}
		return slices.DeleteFunc(slices.Clone(req.Partitions), t.has), nil
	})
}
