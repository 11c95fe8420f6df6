// Package catalog holds the topics and partitions of a Log in memory, and validates changes to them.
//
// A change takes two steps. [Admin] validates it and hands it to the engine. Once it is durable, the engine
// reports it to [Catalog.Apply] on every node. The package has no goroutines.
package catalog

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Catalog is the index of a Log's topics. It is safe for concurrent use.
type Catalog struct {
	defaults atomic.Pointer[topicconfig.Config]
	logger   *slog.Logger
	version  atomic.Uint64
	// partitions counts those of all topics, and those that reserve has set aside.
	partitions atomic.Int64

	mu     sync.RWMutex
	topics map[string]*Topic
	byID   map[engine.TopicID]*Topic
	// byMetricName holds the names that contain '.' or '_', under their metricName.
	byMetricName map[string][]string
	watchers     map[string]map[chan<- struct{}]struct{} // by topic name
	observers    map[*func(name string)]struct{}
	recent       [128]engine.TopicID // the topic of each of the last changes, by version
	changed      engine.Broadcast
}

// New returns an empty Catalog whose topics inherit from defaults.
func New(defaults topicconfig.Config, logger *slog.Logger) *Catalog {
	c := &Catalog{logger: logger, topics: make(map[string]*Topic), byID: make(map[engine.TopicID]*Topic),
		byMetricName: make(map[string][]string), watchers: make(map[string]map[chan<- struct{}]struct{}),
		observers: make(map[*func(string)]struct{})}
	c.SetDefaults(defaults)
	return c
}

// Topic returns a topic, or nil.
func (c *Catalog) Topic(name string) *Topic {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.topics[name]
}

// ByID returns a topic, or nil.
func (c *Catalog) ByID(id engine.TopicID) *Topic {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byID[id]
}

// Partition returns a partition, or ErrTopicDeleted or ErrUnknownPartition.
func (c *Catalog) Partition(id engine.TopicID, number int32) (*Partition, error) {
	t := c.ByID(id)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	return t.Partition(number)
}

// Find returns a partition by name, or an error for which IsGone is true.
func (c *Catalog) Find(tp base.TopicPartition) (*Partition, error) {
	t := c.Topic(tp.Topic)
	if t == nil {
		return nil, engine.WithTopic(tp.Topic, engine.ErrUnknownTopic)
	}
	return t.Partition(tp.Partition)
}

// IsGone reports whether err means that a topic or partition does not exist.
func IsGone(err error) bool {
	return errors.Is(err, engine.ErrTopicDeleted) || errors.Is(err, engine.ErrUnknownTopic) || errors.Is(err, engine.ErrUnknownPartition)
}

// All returns the topics sorted by name.
func (c *Catalog) All() []*Topic {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.SortedFunc(maps.Values(c.topics), func(a, b *Topic) int { return strings.Compare(a.Name, b.Name) })
}

// Count returns the number of topics and of their partitions.
func (c *Catalog) Count() (topics, partitions int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, t := range c.topics {
		partitions += len(t.Partitions())
	}
	return len(c.topics), partitions
}

// Colliding returns the name of a topic that differs from name only in '.' and '_', or "".
func (c *Catalog) Colliding(name string) string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, other := range c.byMetricName[metricName(name)] {
		if other != name {
			return other
		}
	}
	return ""
}

// metricName returns a topic's name as Kafka's metrics spell it.
func metricName(topic string) string { return strings.ReplaceAll(topic, ".", "_") }

// Defaults returns the settings that topics inherit from the Log.
func (c *Catalog) Defaults() topicconfig.Config { return *c.defaults.Load() }

// SetDefaults replaces Defaults. An existing topic inherits them at its next Apply.
func (c *Catalog) SetDefaults(defaults topicconfig.Config) { c.defaults.Store(&defaults) }

// Effective returns cfg with inherited and default values filled in.
func (c *Catalog) Effective(cfg topicconfig.Config) topicconfig.Config {
	if cfg.EverRemote() || cfg.KeysMoved { // the defaults may have changed since, and such a topic cannot be compacted
		cfg.CleanupPolicy = cmp.Or(cfg.CleanupPolicy, topicconfig.Delete)
	}
	return cfg.Inherit(c.Defaults()).WithDefaults()
}

// ConfigOf returns the config that an engine keeps as s.
func (c *Catalog) ConfigOf(topic string, s engine.Settings) topicconfig.Config {
	return protectInternal(topic, topicconfig.FromSettings(topic, s, c.logger))
}

// Version returns a number that every change increments.
func (c *Catalog) Version() uint64 { return c.version.Load() }

// Changed returns a channel that is closed at the next change.
func (c *Catalog) Changed() <-chan struct{} { return c.changed.Next() }

// ChangedSince returns the topics that have changed after a Version, and the current one. ok is false if there were too
// many changes to list.
func (c *Catalog) ChangedSince(since uint64) (topics []engine.TopicID, now uint64, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	now = c.Version()
	if now-since > uint64(len(c.recent)) {
		return nil, now, false
	}
	for v := since + 1; v <= now; v++ {
		topics = append(topics, c.recent[v%uint64(len(c.recent))])
	}
	return topics, now, true
}

// Observe calls changed after a topic is created, is deleted or gains partitions, until stop is called.
// changed must neither block nor use the Catalog.
func (c *Catalog) Observe(changed func(name string)) (stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.observers[&changed] = struct{}{}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.observers, &changed)
	}
}

// Watch sends on wake, without blocking, after each change of a topic with the given name, until Unwatch is
// called.
func (c *Catalog) Watch(name string, wake chan<- struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watchers[name] == nil {
		c.watchers[name] = make(map[chan<- struct{}]struct{})
	}
	c.watchers[name][wake] = struct{}{}
}

// Unwatch undoes Watch.
func (c *Catalog) Unwatch(name string, wake chan<- struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.watchers[name], wake)
	if len(c.watchers[name]) == 0 {
		delete(c.watchers, name)
	}
}

// Watchers returns the number of topic names that are watched.
func (c *Catalog) Watchers() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.watchers)
}

// Apply records that a topic was durably created, changed or, with gone, deleted. It does not block.
func (c *Catalog) Apply(r *engine.Topic, gone bool) {
	switch t := c.ByID(r.ID); {
	case t == nil && gone:
	case t == nil:
		c.add(r)
	case gone:
		c.drop(t)
	default:
		c.update(t, r)
	}
}

func (c *Catalog) add(r *engine.Topic) {
	t := &Topic{Name: r.Name, ID: r.ID, producerView: produce.Topic{Name: r.Name}}
	c.set(t, r)
	c.mu.Lock()
	defer c.mu.Unlock()
	if key := metricName(t.Name); c.topics[t.Name] == nil && strings.Contains(key, "_") {
		c.byMetricName[key] = append(c.byMetricName[key], t.Name)
	}
	c.topics[t.Name], c.byID[t.ID] = t, t
	c.announceLocked(t, false)
}

func (c *Catalog) update(t *Topic, r *engine.Topic) {
	partitions := len(t.Partitions())
	c.set(t, r)
	t.changed.Fire()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announceLocked(t, len(t.Partitions()) == partitions)
}

func (c *Catalog) drop(t *Topic) {
	t.deleted.Store(true)
	c.partitions.Add(-int64(len(t.Partitions())))
	t.producerView.Set(nil)
	t.changed.Fire()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.topics[t.Name] == t {
		delete(c.topics, t.Name)
		key := metricName(t.Name)
		if names := slices.DeleteFunc(c.byMetricName[key], func(n string) bool { return n == t.Name }); len(names) > 0 {
			c.byMetricName[key] = names
		} else {
			delete(c.byMetricName, key)
		}
	}
	delete(c.byID, t.ID)
	c.announceLocked(t, false)
}

func (c *Catalog) announceLocked(t *Topic, onlyConfig bool) {
	c.recent[c.version.Add(1)%uint64(len(c.recent))] = t.ID
	c.changed.Fire()
	if !onlyConfig {
		for changed := range c.observers {
			(*changed)(t.Name)
		}
	}
	for wake := range c.watchers[t.Name] {
		base.Signal(wake)
	}
}
