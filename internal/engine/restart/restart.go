// Package restart repeats a long-running call, such as Log.Work or Log.Process, after the errors of an outage.
package restart

import (
	"context"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// The delay before a restart doubles from delayMin to delayMax. A call that has run for delayMax starts again at delayMin.
const delayMin, delayMax = time.Second, 30 * time.Second

// Options configures Run.
type Options struct {
	// Stopping is canceled when the Log begins to close.
	Stopping context.Context
	Clock    base.Clock
	Logger   *slog.Logger
	// IsTemporary reports whether a later call may succeed after an error.
	IsTemporary func(error) bool
}

// Run calls run until its result is not a temporary error, ctx ends, or the Log closes.
func Run(ctx context.Context, o Options, run func() error) error {
	var delay time.Duration
	for {
		began := o.Clock.Now()
		err := run()
		if err == nil || ctx.Err() != nil || !o.IsTemporary(err) {
			return err
		}
		if o.Clock.Now().Sub(began) >= delayMax {
			delay = 0
		}
		delay = base.NextDelay(delay, delayMin, delayMax)
		o.Logger.Warn("call failed with a temporary error; restarting it", "err", err, "delay", delay)

		timer := o.Clock.NewTimer(delay)
		select {
		case <-timer.C():
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case <-o.Stopping.Done():
			timer.Stop()
			return engine.ErrClosed
		}
	}
}
