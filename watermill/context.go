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
// output. So a context that is already done is replaced by the delivery's context, and an ack never
// cancels a write.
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
			case <-m.Acked(): // subscribers of other Pub/Subs do not set a cause
			default:
				if errors.Is(bound.Err(), context.Canceled) && !errors.Is(context.Cause(bound), errAcked) {
					cancel()
				}
			}
		})()
	}
	return fn(ctx)
}
