package main

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base/ratelimit"
)

// pace limits the rate of events. The zero value is unlimited.
type pace struct{ limiter *ratelimit.Limiter }

// newPace returns a pace whose late callers can catch up by at most one second.
func newPace(perSecond float64) pace {
	interval := time.Duration(float64(time.Second) / perSecond)
	if perSecond <= 0 || interval <= 0 {
		return pace{}
	}
	return pace{ratelimit.New(1, ratelimit.Options{Per: interval, CatchUp: time.Second})}
}

// wait blocks until the next event is due or ctx is done. It returns ctx.Err().
func (p pace) wait(ctx context.Context) error {
	if p.limiter != nil {
		p.limiter.Wait(1, ctx.Done())
	}
	return ctx.Err()
}

// sleep blocks for d or until ctx is done. It returns ctx.Err().
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
