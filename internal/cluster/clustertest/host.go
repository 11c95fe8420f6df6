package clustertest

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// Host is the minimal engine.Host of a node without a Log. It rejects clients, so nodes
// reach each other only at their Raft addresses. Requests over Kafka's protocol are tested in
// package cluster_test, with real Logs.
type Host struct {
	engine.Host // nil: the other methods are never called
	node        *cluster.Node
	ctx         context.Context // canceled when the Log closes
	close       context.CancelFunc
	calls       sync.WaitGroup
	// OnCompact, if set, implements Compact.
	OnCompact func(ctx context.Context) (engine.Compacted, error)

	mu       base.WaitMutex
	coord    *coordinator.Coordinator
	watchers sync.Map // of *func(name string); see testTopics.Watch
}

func (h *Host) Begin(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx.Err() != nil {
		return engine.ErrClosed
	}
	h.calls.Add(1)
	return nil
}

func (h *Host) End() { h.calls.Done() }

func (h *Host) Context() context.Context { return h.ctx }

func (h *Host) Draining() context.Context { return h.ctx }

func (h *Host) StorageFailed(error) {}

func (h *Host) TopicChanged(t *engine.Topic, _ bool) {
	for changed := range h.watchers.Range {
		(*changed.(*func(string)))(t.Name)
	}
}

func (h *Host) CallTopicHooks(string, int, bool) {}

func (h *Host) CallRepairHooks(engine.Repair) {}

func (h *Host) Rules(*engine.Topic) engine.Rules { return engine.Rules{} }

func (h *Host) Retain(context.Context, engine.TopicID, []int32) (engine.Retained, error) {
	return engine.Retained{}, nil
}

func (h *Host) Compact(ctx context.Context, _ engine.TopicID, _ []int32) (engine.Compacted, error) {
	if h.OnCompact == nil {
		return engine.Compacted{}, nil
	}
	return h.OnCompact(ctx)
}

func (h *Host) ExistingCoordinator() *coordinator.Coordinator {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.coord
}

func (h *Host) Coordinator(ctx context.Context, create bool) (*coordinator.Coordinator, error) {
	if c := h.ExistingCoordinator(); c != nil || !create {
		return c, nil
	}
	if h.node.Core.Topic(engine.OffsetsTopic) == nil {
		err := h.node.CreateTopic(ctx, engine.NewTopic{Name: engine.OffsetsTopic, ID: NewTopicID(), Internal: true, Number: 1}, false)
		if err != nil && !errors.Is(err, engine.ErrTopicExists) {
			return nil, err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.coord != nil {
		return h.coord, nil
	}
	var err error
	h.coord, err = coordinator.New(coordinator.Options{Logs: h.node.Parts.Groups.GroupLog, Topics: testTopics{h}, Partitions: 1, Clock: h.node.Core.Clock, Logger: h.node.Core.Logger})
	return h.coord, err
}

// testTopics exposes the node's topics to its coordinator.
type testTopics struct{ *Host }

func (t testTopics) Topic(name string) (coordinator.Topic, bool) {
	topic := t.node.Core.Topic(name)
	if topic == nil {
		return coordinator.Topic{}, false
	}
	return coordinator.Topic{ID: coordinator.TopicID(topic.ID), Partitions: int32(len(topic.Partitions()))}, true
}

func (t testTopics) Names() (names []string) {
	for _, topic := range Topics(t.node) {
		if topic.Name != engine.OffsetsTopic {
			names = append(names, topic.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (t testTopics) Watch(changed func(string)) (stop func()) {
	t.watchers.Store(&changed, nil)
	return func() { t.watchers.Delete(&changed) }
}

// Block blocks the calls that get the coordinator or begin a call, until release is called.
func (h *Host) Block() (release func()) {
	h.mu.Lock()
	return h.mu.Unlock
}
