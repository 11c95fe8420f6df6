package worker

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/offload"
)

// Shutdown is Close for a caller with a context. It waits for all calls of the function, but not for a hung disk to
// store their outcomes. Set.Close waits for that.
func (w *Worker) Shutdown(ctx context.Context) error {
	w.stopWith(engine.ErrClosed)
	w.awaitHandlers()
	if w.set.o.Clustered { // each request to a leader has a timeout
		return w.Close()
	}
	_, err := offload.Detach(ctx, func() (any, error) { return nil, w.Close() }, nil)
	return err
}
