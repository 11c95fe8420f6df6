package leatwatermill

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
)

// errAcked is the cause with which the context of a delivery ends when its message is acked.
var errAcked = errors.New("leatwatermill: message acked")

// write calls fn with a context for storing m, or the output of its handler.
//
// The context of a message bounds the handler, and middlewares end it before the output is stored: Timeout
// leaves a cancelled context in the message, and the ack of InstantAck cancels it at any moment. A write
// that failed for either reason would fail on every redelivery too, or lose the output. So a context that
// has already ended gives way to the context of the delivery, and an ack cancels no write.
func write(m *message.Message, fn func(ctx context.Context) error) error {
	bound := m.Context()
	ctx, cancel := context.WithCancel(context.WithoutCancel(bound))
	defer cancel()
	if d := deliveryOf(bound); d != nil && bound.Err() != nil {
		bound = d.ctx
	}
	if bound.Err() == nil {
		if deadline, ok := bound.Deadline(); ok {
			var stop context.CancelFunc
			ctx, stop = context.WithDeadline(ctx, deadline)
			defer stop()
		}
		defer context.AfterFunc(bound, func() {
			select {
			case <-m.Acked(): // the subscribers of other Pub/Subs set no cause
			default:
				if errors.Is(bound.Err(), context.Canceled) && !errors.Is(context.Cause(bound), errAcked) {
					cancel()
				}
			}
		})()
	}
	return fn(ctx)
}
