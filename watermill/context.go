package leatwatermill

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
)

// errAcked is the cancellation cause of a delivery's context when its message is acked.
var errAcked = errors.New("leatwatermill: message acked")

// write calls fn with a context for storing m or the output of its handler.
//
// A message's context limits the handler, and middleware can cancel it before the output is stored:
// Timeout leaves a canceled context in the message, and InstantAck's ack can cancel it at any
// moment. A write that failed for either reason would fail on every redelivery too, or lose the
// output. So a context that is already done is ignored, and an ack never cancels a write. Nor does
// the end of a subscription, until its grace period is over.
func write(m *message.Message, fn func(ctx context.Context) error) error {
	bound := m.Context()
	ctx, cancel := context.WithCancel(context.WithoutCancel(bound))
	defer cancel()
	cancelFor := func(ended context.Context) {
		if !isAcked(m, ended) && errors.Is(ended.Err(), context.Canceled) {
			cancel()
		}
	}
	d := deliveryOf(bound)
	if d != nil && d.held.Err() == nil {
		defer context.AfterFunc(d.held, func() { cancelFor(d.held) })()
	}
	if bound.Err() == nil {
		if deadline, ok := bound.Deadline(); ok {
			var stop context.CancelFunc
			ctx, stop = context.WithDeadline(ctx, deadline)
			defer stop()
		}
		defer context.AfterFunc(bound, func() {
			if d == nil || d.ctx.Err() == nil {
				cancelFor(bound)
			}
		})()
	}
	return fn(ctx)
}

// isAcked reports whether m is acked, or ctx has ended with the ack of the message that m derives from.
func isAcked(m *message.Message, ctx context.Context) bool {
	select {
	case <-m.Acked(): // subscribers of other Pub/Subs do not set a cause
		return true
	default:
		return errors.Is(context.Cause(ctx), errAcked)
	}
}
