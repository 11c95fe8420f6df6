package coordinator

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// submit runs decide on the partition's goroutine. It returns decide's result once the records it
// emitted, and all state it observed, are durable.
func submit[T any](ctx context.Context, c *Coordinator, number int32, decide func(*tx) (T, error)) (T, error) {
	value, _, err := eventloop.Submit(ctx, c.runtime, number, decide)
	return value, err
}

// submitRead is like submit for a read-only request that must not return stale state.
func submitRead[T any](ctx context.Context, c *Coordinator, number int32, read func(*tx) (T, error)) (T, error) {
	return submitConfirmed(ctx, c, number, read, func(T) bool { return true })
}

// submitConfirmed is like submit, but confirms that this node is still the coordinator before
// returning a rejection or a result for which matters is true. A deposed coordinator may not know
// that it was replaced, and a request that writes nothing would not find out from the log.
func submitConfirmed[T any](ctx context.Context, c *Coordinator, number int32, decide func(*tx) (T, error), matters func(T) bool) (T, error) {
	var log Log
	value, err := submit(ctx, c, number, func(t *tx) (T, error) {
		log = t.partition.log
		return decide(t)
	})
	if err != nil && (ctx.Err() != nil || errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrNotCoordinator)) {
		return value, err // decide may still be running, or there is no result to confirm
	}
	if log != nil && (err != nil || matters(value)) {
		if err := log.Confirm(ctx); err != nil {
			var zero T
			return zero, err
		}
	}
	return value, err
}

// submitPending is like submit for a commit with a Producer or a Payload, which may call
// tx.hold once. Such commits run after the other requests of their cycle, because the log may reject
// each one individually and their preconditions must hold at the time of the append.
func submitPending(ctx context.Context, c *Coordinator, number int32, decide func(*tx) ([]PartitionResult, error)) ([]PartitionResult, error) {
	var held *heldBatch
	results, err := eventloop.SubmitDeferred(ctx, c.runtime, number, func(t *tx) ([]PartitionResult, error) {
		before := len(t.held)
		results, err := decide(t)
		if len(t.held) > before {
			held = t.held[before]
		}
		return results, err
	})
	if err == nil && held != nil && held.Err != nil {
		return nil, held.Err
	}
	return results, err
}

// await is like submit for a request whose response may come in a later cycle. It returns when the
// response is ready, ctx is done, or the partition is unloaded or fails. Canceling ctx does not
// undo the request.
func await[T any](ctx context.Context, c *Coordinator, number int32, decide func(*tx) (*pendingResponse[T], error)) (T, error) {
	a, err := eventloop.Await(ctx, c.runtime, number, decide)
	if err != nil {
		var zero T
		return zero, err
	}
	return a.value, a.err
}
