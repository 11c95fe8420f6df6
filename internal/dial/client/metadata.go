package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/raftmeta"
)

// metadata is the client's copy of the server's topics and group configs. Only followEvents changes it.
type metadata struct {
	applied engine.Broadcast
	configs engine.ConfigBroadcast
	outages atomic.Int64 // the session.State.Reconnects that catchUp has covered

	mu            sync.RWMutex
	epoch, serial uint64 // of the last reply that is applied
	topics        map[engine.TopicID]*topic
	partitions    map[base.PartitionID]*partition
	groups        map[string]map[string]string
}

// topic is immutable.
type topic struct {
	engine.Topic
	factor int
}

func (m *metadata) init() {
	m.topics, m.partitions, m.groups = make(map[engine.TopicID]*topic), make(map[base.PartitionID]*partition), make(map[string]map[string]string)
}

func (m *metadata) topic(id engine.TopicID) *topic {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.topics[id]
}

// Configured implements engine.ConfigReader, for groups.
func (c *Client) Configured(r raftmeta.Resource) map[string]string {
	c.meta.mu.RLock()
	defer c.meta.mu.RUnlock()
	return c.meta.groups[r.Name]
}

// ResourceChanged implements engine.ConfigReader.
func (c *Client) ResourceChanged(r raftmeta.Resource) <-chan struct{} {
	return c.meta.configs.NextOf(r)
}

// Sync implements catalog.Admin.Sync.
func (c *Client) Sync(ctx context.Context, missing string) error {
	return c.sync(ctx, protocol.SyncRequest{Topic: missing, Current: true})
}

// sync waits until the metadata has the changes that the server has made so far.
func (c *Client) sync(ctx context.Context, q protocol.SyncRequest) error {
	for m := &c.meta; ; {
		p, serial, err := keep(ctx, c, protocol.Sync, q)
		if err != nil {
			return err
		}
		for {
			applied, changed := m.applied.Next(), c.link.Changed()
			m.mu.RLock()
			done := m.epoch == p.Epoch && m.serial >= serial
			m.mu.RUnlock()
			if done {
				return nil
			} else if c.link.Epoch() != p.Epoch {
				break
			}
			select {
			case <-applied:
			case <-changed:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// catchUp waits for the changes that were made while there was no connection. It must precede the use of a row: with an
// outdated TTL, a transaction would delete one that has not expired.
func (c *Client) catchUp(ctx context.Context) error {
	outages := c.link.State().Reconnects
	if outages == c.meta.outages.Load() {
		return nil
	}
	err := c.sync(ctx, protocol.SyncRequest{})
	if err == nil {
		c.meta.outages.Store(outages)
	}
	return err
}

// followEvents waits for one reply with events, and applies it.
func (c *Client) followEvents(ctx context.Context) error {
	m := &c.meta
	p, err := start(ctx, c, protocol.Events, 0, none{})
	if err != nil {
		return err
	}
	r, err := p.wait(ctx)
	if err == nil && r.Server != nil {
		err = c.addMissing(ctx, &r)
	}
	if err != nil {
		return err
	}
	c.stretch.Store(r.Stretch)
	c.applyTopics(&r)
	m.mu.Lock()
	for _, g := range r.Groups {
		m.groups[g.Group] = g.Properties
		if len(g.Properties) == 0 {
			delete(m.groups, g.Group)
		}
		m.configs.Fire(groupconfig.Resource(g.Group))
	}
	if m.epoch != p.Epoch { // the signals of the last session are lost
		m.epoch, m.serial, r.AllSignals = p.Epoch, 0, true
	}
	m.serial = max(m.serial, r.Serial)
	m.mu.Unlock()
	m.applied.Fire()
	c.signals.fire(r.Signals, r.AllSignals)
	for _, j := range r.Canceled {
		c.o.Host.DropJob(j.Group, j.Job)
	}
	return nil
}

// addMissing adds to a complete reply the deletions of what it lacks. A topic may only have become hidden.
func (c *Client) addMissing(ctx context.Context, r *protocol.EventsReply) error {
	topics, groups := maps.Clone(c.meta.topics), maps.Clone(c.meta.groups)
	for i := range r.Topics {
		delete(topics, r.Topics[i].ID)
	}
	for _, g := range r.Groups {
		delete(groups, g.Group)
	}
	for name := range groups {
		r.Groups = append(r.Groups, protocol.GroupConfig{Group: name})
	}
	for missing := range slices.Chunk(slices.Collect(maps.Keys(topics)), 1024) {
		deleted, err := call(ctx, c, protocol.Deleted, missing)
		if err != nil {
			return err
		}
		r.Deleted = append(r.Deleted, deleted...)
	}
	return nil
}

func (c *Client) applyTopics(r *protocol.EventsReply) {
	m := &c.meta
	if r.Server != nil {
		c.server.Store(r.Server)
		c.o.Catalog.SetDefaults(topicconfig.FromSettings("", r.Server.TopicDefaults, c.o.Logger))
	}
	for _, id := range r.Deleted {
		if t := m.topics[id]; t != nil {
			m.mu.Lock()
			delete(m.topics, id)
			for _, p := range t.Parts {
				delete(m.partitions, p.ID())
			}
			m.mu.Unlock()
			c.o.Host.TopicChanged(&t.Topic, true)
		}
	}
	slices.SortFunc(r.Topics, func(a, b protocol.Topic) int { return a.Created.Compare(b.Created) }) // a name may occur twice
	for _, d := range r.Topics {
		t := &topic{engine.Topic{Name: d.Name, ID: d.ID, Created: d.Created, Settings: d.Settings}, d.ReplicationFactor}
		m.mu.Lock()
		if old := m.topics[d.ID]; old != nil {
			t.Parts = slices.Clip(old.Parts)
		}
		for n := len(t.Parts); n < len(d.MergeDomains); n++ {
			p := &partition{c: c, topic: d.Name, ref: protocol.Ref{Topic: d.ID, Partition: int32(n)}, id: base.PartitionID(c.lastID.Add(1)), domain: d.MergeDomains[n]}
			t.Parts, m.partitions[p.id] = append(t.Parts, p), p
		}
		m.topics[d.ID] = t
		m.mu.Unlock()
		c.o.Host.TopicChanged(&t.Topic, false)
	}
}

// After the end of a session, all signals repeat at intervals that double between these, in real time.
const resignalMin, resignalMax = time.Second, 30 * time.Second

// repeatSignals runs until the Client closes. A slow node may forward a request of an ended session at any later time.
// That replaces the worker's signal at the leader with one that reaches nobody, or acquires jobs that it never receives.
func (c *Client) repeatSignals() {
	var due <-chan time.Time
	for epoch, pause := uint64(1), resignalMin; c.ctx.Err() == nil; {
		changed := c.link.Changed()
		if now := c.link.Epoch(); now != epoch {
			epoch, pause, due = now, resignalMin, time.After(resignalMin)
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
		case <-due:
			c.signals.fire(nil, true)
			pause = base.NextDelay(pause, resignalMin, resignalMax)
			due = time.After(pause)
		}
	}
}

// signals has the functions that the server's signals stand for.
type signals struct {
	mu sync.Mutex
	by map[uint64]func()
}

// set replaces a function, or with nil removes it.
func (s *signals) set(id uint64, fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.by[id] = fn
	if fn == nil {
		delete(s.by, id)
	}
}

func (s *signals) fire(ids []uint64, all bool) {
	s.mu.Lock()
	if all {
		ids = slices.Collect(maps.Keys(s.by))
	}
	var fns []func()
	for _, id := range ids {
		if fn := s.by[id]; fn != nil {
			fns = append(fns, fn)
		}
	}
	s.mu.Unlock()
	for _, fn := range fns {
		fn()
	}
}
