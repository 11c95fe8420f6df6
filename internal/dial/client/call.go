package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"

	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

type none = protocol.None

// pending is a call whose reply is an R.
type pending[R any] struct {
	*session.Call
	c *Client
}

// start sends a call in the session epoch, or with 0 in any. After an error, nothing was sent.
func start[Q, R any](ctx context.Context, c *Client, op protocol.Op[Q, R], epoch uint64, q Q) (_ pending[R], err error) {
	if offsets := offsetsOf(&q); len(offsets) > 0 {
		epoch, err = c.verifyOffsets(ctx, epoch, offsets)
		if err != nil {
			return pending[R]{}, err
		}
	}
	code := protocol.Kind(op).Code()
	if ctx.Done() == nil {
		code |= protocol.Endless
	}
	p, err := c.link.Start(ctx, epoch, protocol.Kind(op), append(net.Buffers{{code}}, protocol.Encode(&q)...))
	return pending[R]{p, c}, err
}

// result decodes the reply, once Done is closed. With an error, r has what the server knows.
func (p pending[R]) result() (r R, err error) {
	if p.Err != nil {
		return r, p.Err
	}
	if _, invalid := protocol.Decode(p.Reply, math.MaxInt32, &err, &r); invalid != nil {
		return *new(R), cmp.Or(err, fmt.Errorf("%w: invalid reply: %w", engine.ErrOutcomeUnknown, invalid))
	}
	return r, p.c.hideNodeFailure(err)
}

// errNodeFailed matches an error that hideNodeFailure has replaced.
var errNodeFailed = fmt.Errorf("%w: %w", engine.ErrUnavailable, engine.ErrOutcomeUnknown)

// hideNodeFailure replaces the storage failure of a node that is about to send the client to another one. It must not end
// Process or Work, nor fail a producer's records.
func (c *Client) hideNodeFailure(err error) error {
	if s := c.server.Load(); errors.Is(err, storetype.ErrFailed) && s != nil && s.Clustered && len(c.o.Addrs) > 1 {
		return fmt.Errorf("%w: %v", errNodeFailed, err)
	}
	return err
}

// wait returns the result, or cancels the call when ctx ends.
func (p pending[R]) wait(ctx context.Context) (none R, _ error) {
	select {
	case <-p.Done:
		return p.result()
	case <-ctx.Done():
		p.Cancel()
		return none, ctx.Err()
	}
}

// partial is wait for a query that returns what it knows when it is canceled.
func (p pending[R]) partial(ctx context.Context) (R, error) {
	r, err := p.wait(ctx)
	if err != nil && ctx.Err() != nil && detach.Wait(ctx, p.Done) == nil {
		r, err = p.result()
		if err != nil {
			err = engine.Interrupted(ctx.Err(), err)
		}
	}
	return r, err
}

// outcome is wait for a call that changes something. Unless the error matches engine.ErrOutcomeUnknown, it is the call's
// final result.
func (p pending[R]) outcome(ctx context.Context) (r R, err error) {
	select {
	case <-p.Done:
	case <-ctx.Done():
		p.Cancel()
		if detach.Wait(ctx, p.Done) != nil {
			return r, detach.Abandon("the server", ctx.Err(), p.Done)
		}
	}
	switch r, err = p.result(); {
	case err == session.ErrLost:
		err = engine.Interrupted(ctx.Err(), fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, cmp.Or(p.c.Err(), err)))
	case errors.Is(err, context.Canceled): // the server cannot tell a deadline
		err = engine.Interrupted(ctx.Err(), err)
	}
	return r, err
}

// keep makes a call, and also returns it, for the caller to cancel if it keeps something. A call is sent again in the next
// session if that is safe.
func keep[Q, R any](ctx context.Context, c *Client, op protocol.Op[Q, R], q Q) (_ *session.Call, r R, _ error) {
	for {
		p, err := start(ctx, c, op, 0, q)
		switch {
		case err != nil:
		case protocol.Kind(op) == protocol.Kind(protocol.DescribeQueue):
			r, err = p.partial(ctx)
		case protocol.Kind(op).Is(protocol.Repeatable | protocol.Query):
			r, err = p.wait(ctx)
		default:
			r, err = p.outcome(ctx)
		}
		if !session.Ended(err) {
			return p.Call, r, err
		}
	}
}

// call is keep for an operation that keeps nothing.
func call[Q, R any](ctx context.Context, c *Client, op protocol.Op[Q, R], q Q) (R, error) {
	_, r, err := keep(ctx, c, op, q)
	return r, err
}

// callAt is call for an operation on a partition or its topic.
func callAt[Q, R any](ctx context.Context, in engine.Partition, op protocol.Op[protocol.At[Q], R], arg Q) (R, error) {
	p := in.(*partition)
	r, err := call(ctx, p.c, op, at(p, arg))
	return r, p.c.explain(ctx, err, p)
}

func at[T any](p engine.Partition, arg T) protocol.At[T] {
	return protocol.At[T]{In: p.(*partition).ref, Arg: arg}
}

// explain handles the error for a deleted topic, whose name the server has forgotten. The caller, like its later calls, then
// finds the deletion in the catalog too.
func (c *Client) explain(ctx context.Context, err error, partitions ...engine.Partition) error {
	if err != engine.ErrTopicDeleted || c.sync(ctx, protocol.SyncRequest{}) != nil {
		return err
	}
	for _, in := range partitions {
		if p := in.(*partition); c.o.Catalog.ByID(p.ref.Topic) == nil {
			return engine.WithTopic(p.topic, err)
		}
	}
	return err
}
