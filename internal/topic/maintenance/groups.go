package maintenance

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
)

// offsetCheckInterval is the coordinator's time between checks for expired offsets.
const offsetCheckInterval = 10 * time.Minute

// loadGroups has the coordinator load the groups that this node leads. It expires only the members and offsets that it has
// loaded, and abandoned groups send no request.
func (m *Manager) loadGroups(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a lost quorum must not delay retention
	defer cancel()
	m.eachGroupPartition(ctx, m.o.LoadGroups)
}

// expireOffsets returns once this run has checked all offsets. The coordinator's own checks begin too late for a short run.
func (m *Manager) expireOffsets(ctx context.Context, atOnce bool) {
	m.o.Labels.Set(goroutine.Retention)
	for finished := false; !finished; atOnce = false {
		if atOnce {
			m.awaitReady(ctx)
		} else if base.Sleep(ctx, base.SystemClock{}, offsetCheckInterval) != nil {
			return
		}
		finished = m.eachGroupPartition(ctx, m.o.ExpireOffsets)
		m.Report(OffsetExpiry, finished)
	}
}

// eachGroupPartition calls fn for the partitions of __consumer_offsets that this node leads, and that have records. It
// reports whether all calls have succeeded.
func (m *Manager) eachGroupPartition(ctx context.Context, fn func(ctx context.Context, partition int32) error) bool {
	t := m.o.Catalog.Topic(engine.OffsetsTopic)
	if t == nil {
		return true
	}
	succeeded := true
	for _, p := range m.led(t.Partitions()) {
		stored, err := local.Open(p)
		if err == nil && stored.SizeBytes() > 0 {
			err = fn(ctx, p.Number)
		}
		succeeded = succeeded && err == nil
		if err != nil && ctx.Err() == nil && m.o.Calls.Stopping().Err() == nil && m.o.Store.Failure() == nil {
			m.o.Logger.Warn("retention failed", "topic", t.Name, "partition", p.Number, "err", err)
		}
	}
	return succeeded
}
