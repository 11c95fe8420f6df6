package txn

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Coordinator coordinates the transactional ids in the partitions of __transaction_state that this
// node leads. It is safe for concurrent use.
type Coordinator struct {
	opts    Options
	steady  func() time.Time // monotonic time of Options.Clock; see base.Steady
	runtime *eventloop.Runtime[*cycle]
	gate    *Gate
}

// New returns a Coordinator. It reads nothing: a partition is loaded by Load or by the first
// request for one of its ids. For invalid options New returns one *RequestError each, joined.
func New(opts Options) (*Coordinator, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{opts: opts, steady: base.Steady(opts.Clock), gate: NewGate(opts.Clock)}
	c.runtime = eventloop.New(eventloop.Options[*cycle]{
		Topic: eventloop.TransactionsTopic, Label: "transaction-coordinator", Labels: opts.Labels, Clock: opts.Clock, Now: c.steady,
		Open: c.open, Closed: ErrClosed, NotCoordinator: ErrNotCoordinator, Unavailable: ErrNotAvailable,
		Failed: func(number int32, err error) {
			opts.Logger.Error("transaction partition failed; reloading on the next request", "partition", number, "err", err)
		},
	})
	return c, nil
}

// PartitionFor returns the partition of __transaction_state that a transactional id belongs to.
func (c *Coordinator) PartitionFor(transactionalID string) int32 {
	return eventloop.PartitionFor(transactionalID, c.opts.Partitions)
}

// Load loads a partition if needed and returns once its ids can be served. Loading resumes
// unfinished work: decided transactions are completed, and open ones can time out. A node should
// therefore load every partition that it leads.
//
// Load fails with ErrNotCoordinator, ErrNotAvailable (wrapping the cause, such as ErrCorrupt),
// ErrClosed or ctx's error. If ctx is done, loading continues in the background.
func (c *Coordinator) Load(ctx context.Context, number int32) error {
	return c.runtime.Load(ctx, number)
}

// Unload stops serving a partition, for example after losing its leadership. Waiting requests fail
// with ErrNotCoordinator, an in-flight write is canceled, and the in-memory state is discarded.
// Unload returns once the partition's Log is no longer in use. A later request calls Options.Logs
// again.
func (c *Coordinator) Unload(number int32) { c.runtime.Unload(number) }

// Close stops all partitions and waits for them. Later requests return ErrClosed. Open transactions
// stay open for the next coordinator. Close may be called more than once. It does not close the
// Logs.
func (c *Coordinator) Close() error {
	c.runtime.Close()
	return nil
}

// submitForID runs decide on the transactional id's partition. It returns the result once it is
// durable or, if early is set, ordered in storage before later appends. If decide returns
// errNeedsID, it runs again with a new producer id in fresh.
func submitForID[T any](ctx context.Context, c *Coordinator, transactionalID string, early bool, decide func(cy *cycle, fresh int64) (T, error)) (T, error) {
	var zero T
	switch {
	case transactionalID == "":
		return zero, &RequestError{"TransactionalID", "set"}
	case len(transactionalID) > eventloop.MaxTextBytes:
		return zero, &RequestError{"TransactionalID", "at most 32767 bytes"}
	}
	submit := eventloop.Submit[*cycle, T]
	if early {
		submit = eventloop.SubmitPlaced[*cycle, T]
	}
	for fresh := int64(none); ; {
		value, err := confirmed(ctx, c, c.PartitionFor(transactionalID), submit, func(cy *cycle) (T, error) { return decide(cy, fresh) })
		if !errors.Is(err, errNeedsID) {
			return value, err
		}
		fresh, err = c.newProducerID(ctx, transactionalID)
		if err != nil {
			return zero, err
		}
	}
}

// errNeedsID asks for a request to be rerun with a new producer id. Allocating an id can be slow
// and must not block other requests.
var errNeedsID = errors.New("a new producer id is needed")

// UpdaterPrefix starts the transactional ids with which nodes commit Updates.
const UpdaterPrefix = "leat-update-"

// newProducerID returns a new producer id for a transactional id. It shows the partitions whether the transactions are Updates.
func (c *Coordinator) newProducerID(ctx context.Context, transactionalID string) (int64, error) {
	id, err := c.opts.NewProducerID(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return none, ctx.Err()
	case err != nil:
		return none, fmt.Errorf("%w: allocating a producer id: %w", ErrNotAvailable, err)
	case id < 0:
		return none, fmt.Errorf("%w: invalid producer id %d", ErrNotAvailable, id)
	case strings.HasPrefix(transactionalID, UpdaterPrefix):
		return recordbatch.UpdateProducerID(id), nil
	}
	// If 0.7.0 restores a backup with Updates, it continues the allocation above their producer ids.
	return recordbatch.AllocatedProducerID(id), nil
}

type submitter[T any] = func(context.Context, *eventloop.Runtime[*cycle], int32, func(*cycle) (T, error)) (T, bool, error)

// confirmed calls submit and, if the request wrote no record, confirms that this node is still the
// coordinator. A deposed coordinator may not know that it was replaced.
func confirmed[T any](ctx context.Context, c *Coordinator, number int32, submit submitter[T], decide func(*cycle) (T, error)) (T, error) {
	var zero T
	var log Log
	value, wrote, err := submit(ctx, c.runtime, number, func(cy *cycle) (T, error) {
		log = cy.log
		return decide(cy)
	})
	if wrote || errors.Is(err, errNeedsID) {
		return value, err
	}
	if err != nil && (ctx.Err() != nil || errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrNotCoordinator) || errors.Is(err, ErrClosed)) {
		return value, err // decide may still be running, or there is no result to confirm
	}
	if err := log.Confirm(ctx); err != nil {
		return zero, err
	}
	return value, err
}
