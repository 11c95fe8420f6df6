package leatwatermill

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
)

func TestWriteContext(t *testing.T) {
	type ends struct {
		m                      *message.Message
		handler, deliver, stop context.CancelCauseFunc
	}
	nothing := func(ends) {}
	timedOut := func(e ends) { e.handler(nil) }
	lost := func(e ends) { e.deliver(nil) }
	for name, c := range map[string]struct {
		before, during func(ends)
		want           error
	}{
		"cancelled during the write":   {nothing, timedOut, context.Canceled},
		"deadline during the write":    {nothing, func(ends) { time.Sleep(2 * time.Hour) }, context.DeadlineExceeded},
		"cancelled before the write":   {timedOut, nothing, nil},
		"partition lost after Timeout": {timedOut, lost, context.Canceled},
		"closed during the write":      {nothing, func(e ends) { e.stop(nil) }, nil},
		"acked during the write":       {nothing, func(e ends) { e.deliver(errAcked) }, nil},
		"acked by another Pub/Sub":     {nothing, func(e ends) { e.m.Ack(); e.deliver(nil) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, e := new(delivery), ends{m: message.NewMessage("1", nil)}
				d.held, e.deliver = context.WithCancelCause(t.Context())
				d.ctx, e.stop = context.WithCancelCause(context.WithValue(d.held, deliveryKey{}, d))
				ctx, cancel := context.WithTimeout(d.ctx, time.Hour)
				defer cancel()
				ctx, e.handler = context.WithCancelCause(ctx)
				e.m.SetContext(ctx)
				c.before(e)
				require.Equal(t, c.want, write(e.m, func(ctx context.Context) error {
					c.during(e)
					synctest.Wait()
					return ctx.Err()
				}))
			})
		})
	}
}
