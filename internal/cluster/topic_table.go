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
	for i := len(s.partitions); i < len(new.Partitions); i++ {
		s.partitions = append(s.partitions, &Partition{c: c, topic: t, number: int32(i), id: new.Partitions[i].ID, shard: new.Partitions[i].Shard})
	}
	t.state.Store(s)
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	c.table.byName[t.name], c.table.byID[t.id] = t, t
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
