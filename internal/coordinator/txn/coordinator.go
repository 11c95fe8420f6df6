package txn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// Coordinator coordinates the transactions of the transactional ids whose partitions of
// __transaction_state this node leads. Its methods may be called concurrently.
type Coordinator struct {
	opts   Options
	steady func() time.Time // Options.Clock's, see base.Steady
	books  *eventloop.Ledger[*round]
	gate   *Gate
}

// New returns a Coordinator. It reads nothing yet: a partition is loaded by Load, or when a request
// for one of its ids comes first. It fails with *RequestErrors, joined, that name the options.
func New(opts Options) (*Coordinator, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{opts: opts, steady: base.Steady(opts.Clock), gate: NewGate(opts.Clock)}
	c.books = eventloop.New(eventloop.Options[*round]{
		Topic: eventloop.TransactionsTopic, Label: "transaction-coordinator", Partitions: opts.Partitions, Clock: opts.Clock,
		Open: c.open, Closed: ErrClosed, Elsewhere: ErrNotCoordinator, Unavailable: ErrNotAvailable,
		Failed: func(number int32, err error) {
			opts.Logger.Error("partition of transactions failed; it is read anew on the next request", "partition", number, "err", err)
		},
	})
	return c, nil
}

// PartitionFor returns the partition of __transaction_state that a transactional id belongs to.
func (c *Coordinator) PartitionFor(transactionalID string) int32 {
	return eventloop.PartitionFor(transactionalID, c.opts.Partitions)
}

// Load reads a partition, unless that is done, and returns once its ids can be served. What was left
// there goes on from then: transactions whose outcome was decided are completed, open ones time out.
// So a node loads what it leads. It fails with ErrNotCoordinator, ErrNotAvailable (which wraps the
// cause: ErrCorrupt, say), ErrClosed or ctx's error; in the last case loading goes on.
func (c *Coordinator) Load(ctx context.Context, number int32) error { return c.books.Load(ctx, number) }

// Unload gives a partition up, as when its leadership is lost: requests that wait are refused with
// ErrNotCoordinator, a write under way is cancelled, and what was known is forgotten. It returns when
// the partition's Log is no longer used. A later request asks Options.Logs again.
func (c *Coordinator) Unload(number int32) { c.books.Unload(number) }

// Close stops everything and waits for it; later calls return ErrClosed. Open transactions stay
// open, for the next coordinator. It may be called more than once. It does not close the Logs.
func (c *Coordinator) Close() error {
	c.books.Close()
	return nil
}

// ask runs decide on the id's partition and returns what it returned once that is durable, or, if
// early is set, sure to be durable before what is appended next. decide gets a new producer id if it
// returned errNeedsID before.
func ask[T any](ctx context.Context, c *Coordinator, transactionalID string, early bool, decide func(r *round, fresh int64) (T, error)) (T, error) {
	var zero T
	switch {
	case transactionalID == "":
		return zero, &RequestError{"TransactionalID", "set"}
	case len(transactionalID) > eventloop.MaxTextBytes:
		return zero, &RequestError{"TransactionalID", "at most 32767 bytes"}
	}
	submit := eventloop.Submit[*round, T]
	if early {
		submit = eventloop.SubmitPlaced[*round, T]
	}
	for fresh := int64(none); ; {
		value, err := confirmed(ctx, c, c.PartitionFor(transactionalID), submit, func(r *round) (T, error) { return decide(r, fresh) })
		if !errors.Is(err, errNeedsID) {
			return value, err
		}
		if fresh, err = c.newProducerID(ctx); err != nil {
			return zero, err
		}
	}
}

// errNeedsID says that a request has to be decided on again, with a new producer id: to get one may
// take long, and others do not wait for that.
var errNeedsID = errors.New("a new producer id is needed")

func (c *Coordinator) newProducerID(ctx context.Context) (int64, error) {
	id, err := c.opts.NewProducerID(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return none, ctx.Err()
	case err != nil:
		return none, fmt.Errorf("%w: no new producer id: %w", ErrNotAvailable, err)
	case id < 0:
		return none, fmt.Errorf("%w: %d is no producer id", ErrNotAvailable, id)
	}
	return id, nil
}

type submitter[T any] = func(context.Context, *eventloop.Ledger[*round], int32, func(*round) (T, error)) (T, bool, error)

// confirmed is submit that makes sure that this node still coordinates before it tells what no
// record had to be written for: one that was replaced may not have heard of it.
func confirmed[T any](ctx context.Context, c *Coordinator, number int32, submit submitter[T], decide func(*round) (T, error)) (T, error) {
	var zero T
	var log Log
	value, wrote, err := submit(ctx, c.books, number, func(r *round) (T, error) {
		log = r.log
		return decide(r)
	})
	if wrote || errors.Is(err, errNeedsID) {
		return value, err
	}
	if err != nil && (ctx.Err() != nil || errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrNotCoordinator) || errors.Is(err, ErrClosed)) {
		return value, err // decide may be under way, or there is nothing to tell
	}
	if err := log.Confirm(ctx); err != nil {
		return zero, err
	}
	return value, err
}
