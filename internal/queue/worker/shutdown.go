package worker

import (
	"context"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// leadersWait extends Shutdown in a cluster, so that a request in flight and the last one can time out with an error
// that names their leader.
const leadersWait = 25 * time.Second

// Shutdown is Close for a caller with a context. It waits for all calls of the function, but not for a hung disk to
// store their outcomes. Set.Close waits for that.
func (w *Worker) Shutdown(ctx context.Context) error {
	w.stopWith(engine.ErrClosed)
	w.awaitCalls()
	if w.set.o.Clustered {
		later, cancel := context.WithCancel(context.Background())
		defer cancel()
		timer := time.AfterFunc(math.MaxInt64, cancel)
		defer timer.Stop()
		defer context.AfterFunc(ctx, func() { timer.Reset(leadersWait) })()
		ctx = later
	}
	_, err := detach.Detach(ctx, func() (any, error) { return nil, w.Close() }, nil)
	return err
}

// awaitCalls is awaitHandlers, but interrupts the calls early if a dialed Log's server is gone. They may be waiting for that
// server, and their outcomes could not be stored.
func (w *Worker) awaitCalls() {
	if w.cfg.ShutdownTimeout != topicconfig.Forever {
		defer w.set.o.Calls.OnOutage(func(error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			for j := range w.calls {
				w.interruptLocked(j, engine.ErrClosed)
			}
			base.Signal(w.interrupted)
		})()
	}
	w.awaitHandlers()
}
