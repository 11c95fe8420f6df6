package maintenance

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// positionsTimeout is how long a compaction waits for the positions of groups, and for those of queues. It is real time.
const positionsTimeout = 30 * time.Second

// groupPositions returns the position of the slowest group in each partition that a group reads.
type groupPositions func() (map[base.TopicPartition]base.Offset, error)

// groupPositions returns a function that asks the coordinators at its first call, for any number of compactions. The
// result may be old by then. A group that has started since needs no expired tombstone, because the values that it
// deletes were removed when it got its delete horizon.
func (m *Manager) groupPositions(ctx context.Context) groupPositions {
	return sync.OnceValues(func() (map[base.TopicPartition]base.Offset, error) {
		ctx, cancel := context.WithTimeout(ctx, positionsTimeout)
		defer cancel()
		slowest := make(map[base.TopicPartition]base.Offset)
		err := m.o.Groups.Positions(ctx, func(tp base.TopicPartition, at base.Offset) {
			if other, ok := slowest[tp]; !ok || at < other {
				slowest[tp] = at
			}
		})
		return slowest, err
	})
}

// waitsForReaders reports whether a topic keeps its expired tombstones until its readers have passed them. It does
// unless someone has chosen their retention.
func (m *Manager) waitsForReaders(t *catalog.Topic) bool {
	chosen := t.Given().DeleteRetention != 0 || m.o.Catalog.Defaults().DeleteRetention != 0
	return !chosen && !catalog.IsInternal(t.Name)
}

// slowestReader returns the lowest position of a partition's groups and queues. A mirror has a group too.
func (m *Manager) slowestReader(ctx context.Context, p *catalog.Partition, groups groupPositions) (base.Offset, error) {
	positions, err := groups()
	if err != nil {
		return 0, err
	}
	slowest, ok := positions[p.Name()]
	if !ok {
		slowest = math.MaxInt64
	}
	ctx, cancel := context.WithTimeout(ctx, positionsTimeout)
	defer cancel()
	queues, err := m.o.ShareGroups(ctx, p.At)
	if err != nil {
		return 0, err
	}
	for _, q := range append(m.o.Queues.Unattached(p, queues), queues...) {
		slowest = min(slowest, q.Floor)
	}
	return slowest, nil
}

// keptTombstones returns store.CompactOptions.KeepFrom for a replica whose Revisit is given.
func (m *Manager) keptTombstones(ctx context.Context, p *catalog.Partition, revisit int64, groups groupPositions) *base.Offset {
	if groups == nil || !m.waitsForReaders(p.Topic) {
		return nil
	}
	all := new(base.Offset(0))
	if !isPast(revisit, m.o.Guard.Read().Reached) {
		return all // none has expired, so the positions do not matter
	}
	slowest, err := m.slowestReader(ctx, p, groups)
	if err != nil {
		m.o.Logger.Info("compaction keeps tombstones, because the positions of their readers are unknown",
			"topic", p.Topic.Name, "partition", p.Number, "err", err)
		return all
	}
	return &slowest
}
