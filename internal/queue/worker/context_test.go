package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
)

func TestCallContextEndsAlikeBeforeAndAfterItsFirstUse(t *testing.T) {
	for _, tt := range []struct {
		end        func(*callContext)
		err, cause error
	}{
		{func(c *callContext) { c.cancel(nil) }, context.Canceled, context.Canceled},
		{func(c *callContext) { c.cancel(engine.ErrClosed); c.cancel(nil); time.Sleep(time.Hour) }, context.Canceled, engine.ErrClosed},
		{func(*callContext) { time.Sleep(time.Hour) }, context.DeadlineExceeded, errJobTimeout},
	} {
		for _, used := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := &callContext{values: context.Background(), deadline: time.Now().Add(time.Minute)}
				if used {
					require.NoError(t, c.Err())
				}
				tt.end(c)
				child, cancel := context.WithCancel(c)
				defer cancel()
				for _, ctx := range []context.Context{c, child} {
					<-ctx.Done()
					require.Equal(t, []error{tt.err, tt.cause}, []error{ctx.Err(), context.Cause(ctx)})
				}
				require.Equal(t, tt.cause, c.cause())
			})
		}
	}
}
