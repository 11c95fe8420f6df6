package coordhost

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// boundsTimeout limits the lookup of a partition's offsets on another node.
const boundsTimeout = 5 * time.Second

// Topics adapts the catalog to coordinator.Topics.
type Topics struct{ Catalog *catalog.Catalog }

var _ coordinator.Topics = Topics{}

// Topic implements coordinator.Topics.
func (g Topics) Topic(name string) (coordinator.Topic, bool) {
	t := g.Catalog.Topic(name)
	if t == nil {
		return coordinator.Topic{}, false
	}
	return coordinator.Topic{ID: coordinator.TopicID(t.ID), Partitions: int32(len(t.Partitions()))}, true
}

// Names implements coordinator.Topics.
func (g Topics) Names() []string {
	var names []string
	for _, t := range g.Catalog.All() {
		names = append(names, t.Name)
	}
	return names
}

// Watch implements coordinator.Topics.
func (g Topics) Watch(changed func(name string)) (stop func()) { return g.Catalog.Observe(changed) }

// bounds implements coordinator.Options.Bounds.
func (g Topics) bounds(ctx context.Context, id coordinator.TopicID, number int32) (start, end base.Offset, err error) {
	p, err := g.Catalog.Partition(engine.TopicID(id), number)
	if err != nil {
		return 0, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, boundsTimeout)
	defer cancel()
	return p.At.Bounds(ctx)
}
