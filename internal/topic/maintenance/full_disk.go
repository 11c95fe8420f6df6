package maintenance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// appliedRetention is what retainAtOnce has last applied to a partition. It is guarded by Manager.retaining.
type appliedRetention struct {
	age   time.Duration
	bytes int64
	full  bool // a full disk also shortens the wait for a confirmed time
}

// retainPromptly calls retainAtOnce whenever it may have work, until the Log closes.
func (m *Manager) retainPromptly() {
	m.o.Labels.Set(goroutine.Retention)
	ctx := m.o.Calls.Context()
	for ctx.Err() == nil {
		topicChanged := m.o.Catalog.Changed()
		full, diskChanged := m.o.Engine.AnyDiskFull()
		if m.retainAtOnce(ctx, full) {
			_ = base.Sleep(ctx, base.SystemClock{}, reclaimPause) // the loop checks the context
		}
		if full {
			continue // a full node gives up its leaderships, so this node may get further partitions at any time
		}
		select {
		case <-topicChanged:
		case <-diskChanged:
		case <-ctx.Done():
		}
	}
}

// retainAtOnce applies the retentions that are new to this run, if a disk is full, and reports whether one is.
// Writes may be failing, so they cannot wait for the next retention check. That check repeats what fails here.
func (m *Manager) retainAtOnce(ctx context.Context, full bool) (urgent bool) {
	if !full && !m.o.Store.LacksRoom() {
		return false
	}
	ctx, end, err := m.beginWork(ctx, m.retaining)
	if err != nil {
		return true // the Log is closing
	}
	defer end()
	removed := m.retainTopics(ctx, func(t *catalog.Topic) []*catalog.Partition {
		c := t.Config()
		wanted := appliedRetention{c.Retention, c.RetentionBytes, full}
		if !c.CleanupPolicy.Deletes() {
			return nil
		}
		pending := slices.DeleteFunc(slices.Clone(t.Partitions()), func(p *catalog.Partition) bool {
			return *catalog.State[appliedRetention](p) == wanted || !m.o.Engine.Leads(p.At)
		})
		for _, p := range pending {
			*catalog.State[appliedRetention](p) = wanted
		}
		return pending
	})
	if removed {
		m.reportReclaim(ctx, m.Reclaim(ctx))
	}
	return true
}

// reserveUse is the argument of store.Store.SetReserveUse.
func (m *Manager) reserveUse(id base.PartitionID) store.ReserveUse {
	hasID := func(p *catalog.Partition) bool { return p.At.ID() == id }
	for _, t := range m.o.Catalog.All() {
		if !t.Config().CleanupPolicy.Compacts() || !slices.ContainsFunc(t.Partitions(), hasID) {
			continue
		}
		if t.Config().Aggregate && strings.HasSuffix(t.Name, aggregatestate.PositionsSuffix) {
			return store.ReserveForAll
		}
		return store.ReserveForTombstones
	}
	return store.ReserveForNothing
}

// reclaimWait is how long compactInSteps gives reclaimPromptly, which also frees the write-ahead log.
const reclaimWait = 4 * reclaimPause

// compactInSteps is compact for a caller that waits. Compaction copies the live records of a batch before the batch is freed, and
// a full disk has space for only a few copies. So it continues once their originals are freed, for as long as it advances.
func (m *Manager) compactInSteps(ctx context.Context, p *catalog.Partition, lane *compactionLane, scope compactionScope) (res engine.Compacted, _ error) {
	for first := true; ; first = false {
		step, err := m.compact(ctx, p, lane, scope)
		res.Add(step)
		advanced := first || step.RecordsRemoved > 0
		if !errors.Is(err, storetype.ErrDiskFull) || !advanced {
			return res, err
		}
		m.reportReclaim(ctx, m.Reclaim(ctx))
		if err := base.Sleep(ctx, base.SystemClock{}, reclaimWait); err != nil {
			return res, context.Cause(ctx)
		}
	}
}
