package coordhost

import (
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/topic/catalog"
)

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
