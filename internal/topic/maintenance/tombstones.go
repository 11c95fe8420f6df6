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

// HasChosenDeleteRetention reports whether someone has set the time for which a topic keeps its tombstones. Otherwise that time
// depends on the topic's readers.
func (m *Manager) HasChosenDeleteRetention(t *catalog.Topic) bool {
	return t.Given().DeleteRetention != 0 || m.o.Catalog.Defaults().DeleteRetention != 0 || catalog.IsInternal(t.Name)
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
//
// The aggregates of event streams always keep their tombstones. One that missed a deletion would keep the stream's rows for ever.
func (m *Manager) keptTombstones(ctx context.Context, p *catalog.Partition, revisit int64, scope compactionScope) *base.Offset {
	forReaders := scope.groups != nil && !m.HasChosenDeleteRetention(p.Topic)
	forAggregates := p.Topic.HasStreams()
	if !forReaders && !forAggregates {
		return nil
	}
	all := new(base.Offset(0))
	if scope.expireBelow == 0 && !isPast(revisit, m.o.Guard.Read().Reached) {
		return all // none has expired, so the positions do not matter
	}
	readers, aggregates := base.Offset(math.MaxInt64), base.Offset(math.MaxInt64)
	var err error
	if forReaders {
		readers, err = m.slowestReader(ctx, p, scope.groups)
	}
	if forAggregates && err == nil {
		aggregates, err = m.slowestAggregate(ctx, p)
	}
	if err != nil {
		m.o.Logger.Info("compaction keeps tombstones, because the positions of their readers are unknown",
			"topic", p.Topic.Name, "partition", p.Number, "err", err)
		return all
	}
	return new(min(readers, aggregates))
}

func (m *Manager) slowestAggregate(ctx context.Context, p *catalog.Partition) (base.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, positionsTimeout)
	defer cancel()
	return m.o.SlowestAggregate(ctx, p)
}
