package server

import (
	"bytes"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/raftmeta"
)

// eventsMax limits each kind of event that waits for a client.
const eventsMax = 4096

// stretchInterval is how often, in real time, a node checks whether a client's timeouts must change.
const stretchInterval = 5 * time.Second

// events collects what a session's next Events call returns. It refers to nothing else, because a share partition may keep
// a worker's signal long after the session.
type events struct {
	wake chan struct{} // capacity 1; never closed

	mu      sync.Mutex
	serial  uint64
	pending *protocol.EventsReply // nil without events
	topics  []engine.TopicID      // to send even if they have not changed
}

func newEvents() *events { return &events{wake: make(chan struct{}, 1)} }

// add records an event, and returns the serial of the reply that will have it.
func (e *events) add(event func(*protocol.EventsReply)) uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.pending == nil {
		e.serial++
		e.pending = &protocol.EventsReply{Serial: e.serial}
	}
	event(e.pending)
	base.Signal(e.wake)
	return e.serial
}

func (e *events) signal(id uint64) {
	e.add(func(r *protocol.EventsReply) {
		r.AllSignals = len(r.Signals) == eventsMax
		if !r.AllSignals {
			r.Signals = append(r.Signals, id)
		}
	})
}

// cancelJob leaves any jobs beyond the limit to their next renewal, which fails.
func (e *events) cancelJob(group string, job queueapi.JobID) {
	e.add(func(r *protocol.EventsReply) {
		if len(r.Canceled) < eventsMax {
			r.Canceled = append(r.Canceled, protocol.CanceledJob{Group: group, Job: job})
		}
	})
}

// show has a topic sent, which the caller has authorized. t may be nil.
func (e *events) show(t *catalog.Topic) uint64 {
	return e.add(func(*protocol.EventsReply) {
		if t != nil && len(e.topics) < eventsMax && !slices.Contains(e.topics, t.ID) {
			e.topics = append(e.topics, t.ID)
		}
	})
}

func (e *events) take() (r protocol.EventsReply, topics []engine.TopicID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.pending != nil {
		r = *e.pending
	}
	topics, e.pending, e.topics = e.topics, nil, nil
	return r, topics
}

// known is the metadata that a client has received.
type known struct {
	server  *protocol.ServerInfo // nil at first
	topics  uint64               // a catalog version
	configs raftmeta.ConfigSet
	stretch int64
}

func (s *Server) handleMetadata() {
	handle(s, protocol.Events, (*call).awaitEvents)
	handle(s, protocol.Sync, func(c *call, q *protocol.SyncRequest) (_ uint64, err error) {
		if q.Topic != "" {
			err = c.needTopic(aclDescribe, q.Topic)
		}
		if err == nil && q.Current {
			err = c.Engine.RefreshConfigs(c.Ctx)
		}
		if err != nil {
			return 0, err
		}
		return c.events.show(c.Topics.Catalog.Topic(q.Topic)), nil
	})
	handle(s, protocol.Deleted, func(c *call, ids *[]engine.TopicID) ([]engine.TopicID, error) {
		return slices.DeleteFunc(slices.Clone(*ids), func(id engine.TopicID) bool { return c.Topics.Catalog.ByID(id) != nil }), nil
	})
	handle(s, protocol.Time, func(c *call, _ *none) (clockguard.Reading, error) { return c.Guard.Read(), nil })
	handle(s, protocol.Ready, func(c *call, _ *none) (none, error) { return none{}, c.Ready(c.Ctx) })
}

func (c *call) awaitEvents(*none) (protocol.EventsReply, error) {
	c.AwaitLane()
	var recheck <-chan time.Time
	if c.Engine.Membership() != nil {
		recheck = time.Tick(stretchInterval)
	}
	for {
		topicsChanged, configsChanged := c.Topics.Catalog.Changed(), c.Engine.ConfigsChanged()
		r, shown := c.events.take() // first, so that the metadata is at least as new as the serial
		r.Stretch = int64(c.Engine.Stretch(1) - 1)
		c.addMetadata(&r, shown)
		if r.Serial != 0 || r.Server != nil || len(r.Topics)+len(r.Deleted)+len(r.Groups) > 0 || r.Stretch != c.known.stretch {
			c.known.stretch = r.Stretch
			return r, nil
		}
		select {
		case <-topicsChanged:
		case <-configsChanged:
		case <-c.events.wake:
		case <-recheck:
		case <-c.Ctx.Done():
			return r, c.Ctx.Err()
		}
	}
}

// addMetadata adds what the client does not know yet. The configs of users and nodes hold secrets, and are never sent.
func (c *call) addMetadata(r *protocol.EventsReply, shown []engine.TopicID) {
	all, k := c.Topics.Catalog, &c.known
	topics, version, listed := all.ChangedSince(k.topics)
	configs, complete, changed := c.Engine.ConfigSet(), !listed, version != k.topics
	var groups []string
	for resource := range configs.ChangesSince(k.configs) {
		changed = true
		if resource.Kind == raftmeta.ResourceGroup {
			groups = append(groups, resource.Name)
		}
		complete = complete || resource.Kind == raftmeta.ResourceRules // the client may see more now
	}
	k.topics, k.configs = version, configs
	if changed || k.server == nil {
		server := c.describe()
		k.server, complete = server, complete || !reflect.DeepEqual(server, k.server)
	}
	if complete {
		r.Server, topics, groups = k.server, nil, configs.Names(raftmeta.ResourceGroup)
		for _, t := range all.All() {
			topics = append(topics, t.ID)
		}
	}
	topics = append(topics, shown...)
	slices.SortFunc(topics, func(a, b engine.TopicID) int { return bytes.Compare(a[:], b[:]) })
	for _, id := range slices.Compact(topics) {
		if t := all.ByID(id); t == nil {
			r.Deleted = append(r.Deleted, id)
		} else if !c.hidesTopic(t.Name) || slices.Contains(shown, id) {
			r.Topics = append(r.Topics, c.describeTopic(t))
		}
	}
	for _, name := range slices.DeleteFunc(groups, c.hidesGroup) {
		r.Groups = append(r.Groups, protocol.GroupConfig{Group: name, Properties: queueadmin.WithoutTopics(configs.Get(groupconfig.Resource(name)))})
	}
}

func (s *Server) describe() *protocol.ServerInfo {
	defaults := s.Topics.Catalog.Defaults()
	defaults.Retention = defaults.WithDefaults().Retention // the client's release may have another default
	return &protocol.ServerInfo{Clustered: s.Engine.LocksReads(), AutoCreate: s.Topics.AutoCreate, ReadOnly: s.ReadOnly,
		MaxBatchBytes: s.Engine.MaxBatchBytes(), ReplicationFactor: s.Engine.ReplicationFactor(engine.TopicID{}),
		TopicDefaults:  defaults.Settings(),
		SessionTimeout: s.GroupConfig.SessionTimeout, HeartbeatInterval: s.GroupConfig.HeartbeatInterval}
}

func (s *Server) describeTopic(t *catalog.Topic) protocol.Topic {
	partitions := t.Partitions()
	d := protocol.Topic{Name: t.Name, ID: t.ID, Created: t.Created(), Settings: t.Given().Settings(),
		ReplicationFactor: s.Engine.ReplicationFactor(t.ID), MergeDomains: make([]uint64, len(partitions))}
	for i, p := range partitions {
		d.MergeDomains[i], _ = s.Engine.MergeDomain(p.At) // each commit is checked
	}
	return d
}
