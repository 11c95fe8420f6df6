package cluster

import (
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Topic is a topic in the metadata, with this node's state for its partitions.
type Topic struct {
	name    string
	id      engine.TopicID
	state   atomic.Pointer[topicState]
	deleted atomic.Bool
}

type topicState struct {
	rules      engine.Rules
	partitions []*Partition
}

// Partition is a cluster partition. It is read from the local store while this node has a replica,
// and otherwise from another node.
type Partition struct {
	c      *Node
	topic  *Topic
	number int32
	id     base.PartitionID
	shard  base.ShardID
	stored atomic.Pointer[store.Partition]
	// damaged is the value of stored in which a reader hit corruption. Reads go to other nodes from
	// then on.
	damaged atomic.Pointer[store.Partition]

	mu       sync.Mutex
	watchers []chan<- struct{}
	watched  *store.Partition // where the watchers are registered, or nil
	low, hw  base.Offset      // latest bounds reported by any node
}

var _ engine.Partition = (*Partition)(nil)

// topicTable holds the topics of the latest image passed to the Host.
type topicTable struct {
	mu     sync.RWMutex
	byName map[string]*Topic
	byID   map[engine.TopicID]*Topic
	last   *raftmeta.Image
	// inShard holds the partitions of each shard, and unbound those of them that replicasChanged has
	// not bound to a local replica. A partition stays bound until its shard leaves this node.
	inShard, unbound partitionsByShard
}

// partitionsByShard holds a set of partitions for each shard. No set is empty.
type partitionsByShard map[base.ShardID]map[*Partition]struct{}

func (m partitionsByShard) add(p *Partition) {
	if m[p.shard] == nil {
		m[p.shard] = make(map[*Partition]struct{})
	}
	m[p.shard][p] = struct{}{}
}

func (m partitionsByShard) remove(p *Partition) {
	if delete(m[p.shard], p); len(m[p.shard]) == 0 {
		delete(m, p.shard)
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
	t.byName[topic.name], t.byID[topic.id] = topic, topic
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

func (c *Node) topic(name string) *Topic {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return c.table.byName[name]
}

func (c *Node) topicByID(id engine.TopicID) *Topic {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return c.table.byID[id]
}

func (c *Node) allTopics() []*Topic {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	return slices.Collect(maps.Values(c.table.byID))
}

func (c *Node) update(new *raftmeta.Topic) *Topic {
	t := c.topicByID(new.ID)
	if t == nil {
		t = &Topic{name: new.Name, id: new.ID}
	}
	s := &topicState{rules: c.host.Rules(topicOf(new))}
	if old := t.state.Load(); old != nil {
		s.partitions = append(s.partitions, old.partitions...)
	}
	known := len(s.partitions)
	for i := known; i < len(new.Partitions); i++ {
		s.partitions = append(s.partitions, &Partition{c: c, topic: t, number: int32(i), id: new.Partitions[i].ID, shard: new.Partitions[i].Shard})
	}
	t.state.Store(s)
	c.table.put(t, s.partitions[known:])
	return t
}

func (c *Node) drop(t *Topic) {
	t.deleted.Store(true)
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	if c.table.byName[t.name] == t {
		delete(c.table.byName, t.name)
	}
	delete(c.table.byID, t.id)
	for _, p := range t.state.Load().partitions {
		c.table.inShard.remove(p)
		c.table.unbound.remove(p)
	}
}

// partition returns a partition, or nil.
func (t *Topic) partition(number int32) *Partition {
	if s := t.state.Load(); number >= 0 && int(number) < len(s.partitions) {
		return s.partitions[number]
	}
	return nil
}

func (t *Topic) numbered(numbers []int32) (found []*Partition) {
	for _, n := range numbers {
		if p := t.partition(n); p != nil {
			found = append(found, p)
		}
	}
	return found
}

func (t *Topic) shards() []base.ShardID {
	var all []base.ShardID
	for _, p := range t.state.Load().partitions {
		all = append(all, p.shard)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func newTopicID() (id engine.TopicID) {
	_, _ = rand.Read(id[:]) // documented never to fail
	return id
}
