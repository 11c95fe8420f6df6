package core

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Topic is a topic in the metadata, with this node's state for its partitions.
type Topic struct {
	Name    string
	ID      engine.TopicID
	state   atomic.Pointer[topicState]
	deleted atomic.Bool
}

type topicState struct {
	rules      engine.Rules
	partitions []*Partition
}

// topicTable holds the topics of the latest image passed to the Host.
type topicTable struct {
	mu     sync.RWMutex
	byName map[string]*Topic
	byID   map[engine.TopicID]*Topic
	last   *raftmeta.Image
	// inShard holds the partitions of each shard, and unbound those of them that ReplicasChanged has
	// not bound to a local replica. A partition stays bound until its shard leaves this node.
	inShard, unbound partitionsByShard
}

// partitionsByShard holds a set of partitions for each shard. No set is empty.
type partitionsByShard map[base.ShardID]map[*Partition]struct{}

func (m partitionsByShard) add(p *Partition) {
	if m[p.Shard] == nil {
		m[p.Shard] = make(map[*Partition]struct{})
	}
	m[p.Shard][p] = struct{}{}
}

func (m partitionsByShard) remove(p *Partition) {
	delete(m[p.Shard], p)
	if len(m[p.Shard]) == 0 {
		delete(m, p.Shard)
	}
}

func newTopicTable() topicTable {
	return topicTable{byName: make(map[string]*Topic), byID: make(map[engine.TopicID]*Topic),
		inShard: make(partitionsByShard), unbound: make(partitionsByShard)}
}

// put publishes a topic, to which the given partitions are new.
func (t *topicTable) put(topic *Topic, added []*Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byName[topic.Name], t.byID[topic.ID] = topic, topic
	for _, p := range added {
		t.inShard.add(p)
		t.unbound.add(p)
	}
}

// unboundIn returns the unbound partitions of a shard. With reset, it first marks all as unbound.
func (t *topicTable) unboundIn(shard base.ShardID, reset bool) []*Partition {
	t.mu.Lock()
	defer t.mu.Unlock()
	if reset {
		for p := range t.inShard[shard] {
			t.unbound.add(p)
		}
	}
	return slices.Collect(maps.Keys(t.unbound[shard]))
}

func (t *topicTable) markBound(p *Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unbound.remove(p)
}

// Topic returns the topic with a name, or nil.
func (c *Core) Topic(name string) *Topic {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return c.table.byName[name]
}

// TopicByID returns the topic with an id, or nil.
func (c *Core) TopicByID(id engine.TopicID) *Topic {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return c.table.byID[id]
}

func (c *Core) update(new *raftmeta.Topic) *Topic {
	t := c.TopicByID(new.ID)
	if t == nil {
		t = &Topic{Name: new.Name, ID: new.ID}
	}
	s := &topicState{rules: c.Host.Rules(TopicOf(new))}
	if old := t.state.Load(); old != nil {
		s.partitions = append(s.partitions, old.partitions...)
	}
	known := len(s.partitions)
	for i := known; i < len(new.Partitions); i++ {
		p := &Partition{c: c, Topic: t, Number: int32(i), id: new.Partitions[i].ID, Shard: new.Partitions[i].Shard}
		p.handle = c.hooks.Handle(p)
		if delay := c.Floors.Created(t.Name, p.Number, p.Shard); delay > 0 {
			c.Logger.Warn("leader epoch of a recreated topic is raised late; running librdkafka consumers may stall until then",
				"topic", t.Name, "partition", p.Number, "shard", p.Shard, "delay", delay)
		}
		s.partitions = append(s.partitions, p)
	}
	t.state.Store(s)
	c.table.put(t, s.partitions[known:])
	return t
}

func (c *Core) drop(t *Topic) {
	t.deleted.Store(true)
	var terms []uint64
	for _, p := range t.Partitions() {
		terms = append(terms, c.Leaders.Get(p.Shard).Term+1)
	}
	c.Floors.Deleted(t.Name, terms)
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	if c.table.byName[t.Name] == t {
		delete(c.table.byName, t.Name)
	}
	delete(c.table.byID, t.ID)
	for _, p := range t.Partitions() {
		c.table.inShard.remove(p)
		c.table.unbound.remove(p)
	}
}

// Partitions returns the topic's partitions by number. The slice must not be modified.
func (t *Topic) Partitions() []*Partition { return t.state.Load().partitions }

// Rules returns the settings that the engine enforces for the topic.
func (t *Topic) Rules() engine.Rules { return t.state.Load().rules }

// Deleted reports whether this node has seen the topic's deletion.
func (t *Topic) Deleted() bool { return t.deleted.Load() }

// Partition returns a partition, or nil.
func (t *Topic) Partition(number int32) *Partition {
	if s := t.state.Load(); number >= 0 && int(number) < len(s.partitions) {
		return s.partitions[number]
	}
	return nil
}

// Numbered returns the partitions with the given numbers, as far as they exist.
func (t *Topic) Numbered(numbers []int32) (found []*Partition) {
	for _, n := range numbers {
		if p := t.Partition(n); p != nil {
			found = append(found, p)
		}
	}
	return found
}

// Shards returns the shards of the topic's partitions in ascending order.
func (t *Topic) Shards() []base.ShardID {
	var all []base.ShardID
	for _, p := range t.Partitions() {
		all = append(all, p.Shard)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ReadyTimeout bounds how long topic creation waits for leaders.
const ReadyTimeout = 5 * time.Second

// awaitReady waits until each partition of a new topic has a leader in an unused epoch and, if assigned to this node,
// exists locally. It is best effort: earlier requests wait or retry.
func (c *Core) awaitReady(ctx context.Context, t *Topic) {
	ctx, cancel := context.WithTimeout(ctx, ReadyTimeout)
	defer cancel()
	for {
		changed := c.RolesChanged()
		if c.Ready(t) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		case <-c.Ctx.Done():
			return
		}
	}
}

func (c *Core) Ready(t *Topic) bool {
	img := c.Machine.Image()
	for _, p := range t.Partitions() {
		s := img.Shard(p.Shard)
		if s == nil || p.Leader().Node == 0 {
			return false
		}
		if _, here := s.On(c.Self); here && p.Here() == nil {
			return false
		}
		if floor, ok := c.Floors.Above(p.Shard, p.Leader().Term); ok && floor.Due() && time.Since(floor.Since) < ReadyTimeout {
			return false
		}
	}
	return true
}

// RolesChanged returns a channel that is closed once the partitions that this node knows, stores or leads may have
// changed. A shard's leader, a topic and its local partitions become known in any order, so a loop that tests
// partitions must wait for this event. Leaders.Next suffices only for a condition on shards.
func (c *Core) RolesChanged() <-chan struct{} { return c.roles.Next() }

// ReplicasChanged is called when a shard or its partitions are added to or removed from this node.
func (c *Core) ReplicasChanged(id base.ShardID) {
	defer c.roles.Fire()
	left := c.Shards.Get(id) == nil
	for _, p := range c.table.unboundIn(id, left) {
		if left {
			p.stored.Store(nil)
		}
		if p.settle() {
			c.table.markBound(p)
		}
	}
}

// CatchUp waits until this node knows all topics created before the call.
func (c *Core) CatchUp(ctx context.Context) error {
	meta := c.MetaShard()
	if meta == nil {
		return c.NotLeader(raftmeta.MetadataShard)
	}
	if err := meta.ReadIndex(ctx); err != nil {
		return err
	}
	c.AdoptTopics(c.Machine.Image())
	return nil
}

// Partition looks up a partition by topic name. It returns nil if there is none.
func (c *Core) Partition(tp base.TopicPartition) *Partition {
	t := c.Topic(tp.Topic)
	if t == nil {
		return nil
	}
	return t.Partition(tp.Partition)
}

// AdoptTopics updates the topic table and the Host to img, unless they are already newer.
func (c *Core) AdoptTopics(img *raftmeta.Image) {
	c.Adopting.Lock()
	defer c.Adopting.Unlock()
	last := c.table.last
	if last != nil && img.Index() <= last.Index() {
		return
	}
	each := func(old, new *raftmeta.Topic) {
		defer c.roles.Fire()
		if old != nil && (new == nil || new.ID != old.ID) {
			if t := c.TopicByID(old.ID); t != nil {
				c.drop(t)
				was := &engine.Topic{Name: t.Name, ID: t.ID}
				c.Host.TopicChanged(was, true)
				c.Host.CallTopicHooks(t.Name, 0, true)
			}
			old = nil
		}
		if new != nil {
			t := TopicOf(new)
			for _, p := range c.update(new).Partitions() {
				t.Parts = append(t.Parts, p.handle)
			}
			c.Host.TopicChanged(t, false)
			if old == nil {
				c.Host.CallTopicHooks(t.Name, len(t.Parts), false)
			}
		}
	}
	var before map[string]string
	if last != nil {
		before = last.ConfigSet().Get(engine.PolicyResource())
	}
	policy := img.ConfigSet().Get(engine.PolicyResource())
	inherit := !maps.Equal(before, policy) && c.Host.PolicyChanged(policy)
	if last == nil {
		for t := range img.Topics() {
			each(nil, t)
		}
	} else {
		for d := range (raftmeta.Delta{From: last, To: img}).Topics() {
			each(d.Old, d.New)
		}
		if inherit || factorChanged(last, img) { // dialed Logs learn a topic's replication factor with the topic
			for t := range img.Topics() {
				each(t, t)
			}
		}
	}
	c.table.last = img
}

// factorChanged reports whether a shard has another replication factor than before.
func factorChanged(last, img *raftmeta.Image) bool {
	for d := range (raftmeta.Delta{From: last, To: img}).Shards() {
		if d.Old != nil && d.New != nil && d.Old.Factor != d.New.Factor {
			return true
		}
	}
	return false
}

// ChangeTopics is ChangeMetadata, but returns only after the topic table reflects the change.
func (c *Core) ChangeTopics(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error)) (raftmeta.Result, error) {
	res, img, err := c.ChangeMetadata(ctx, decide)
	if img != nil {
		c.AdoptTopics(img)
	}
	return res, err
}

// IsTable reports whether t, which may be nil, was created as a table.
func (c *Core) IsTable(t *raftmeta.Topic) bool { return t != nil && c.Host.Rules(TopicOf(t)).Table }

// TopicOf converts a topic of the metadata, without its partitions.
func TopicOf(t *raftmeta.Topic) *engine.Topic {
	return &engine.Topic{Name: t.Name, ID: t.ID, Created: time.UnixMilli(t.CreatedMs).UTC(), Settings: engine.Settings{Partitions: len(t.Partitions), Factor: t.Factor, Properties: t.Configs}}
}

// MaxBatchBytes is the largest max.message.bytes in a cluster.
const MaxBatchBytes = multiraft.DefaultMaxFrameBytes - 4<<10

// StoredProperties returns properties as the metadata stores them, where "no dedicated shards" is an absent
// key.
func StoredProperties(properties map[string]string) map[string]string {
	out := maps.Clone(properties)
	if out["leat.dedicated.shards"] == "-1" {
		delete(out, "leat.dedicated.shards")
	}
	return out
}
