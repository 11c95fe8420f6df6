package leat

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
)

// inProcessHost is the prefix of the client host of in-process members. The rest identifies the
// Open call that they belong to.
const inProcessHost = "in-process/"

// groups holds a Log's group coordinator, which is created on first use. A Log without groups has
// no coordinator goroutines and no offsets topic.
type groups struct {
	log *Log
	// opening identifies this Open of the Log.
	opening string

	instance atomic.Pointer[coordinator.Coordinator] // written with mu held

	mu sync.Mutex
	// swept is the set of groups whose members from earlier Opens have been removed.
	swept map[string]struct{}

	// working is the set of this Log's members that have joined and are sending heartbeats.
	working sync.Map // keyed by memberKey

	commits, commitErrors, assigned, revoked, lost atomic.Int64 // for Metrics
}

func newGroups(l *Log) *groups {
	var id [12]byte
	_, _ = rand.Read(id[:]) // documented never to fail
	return &groups{log: l, opening: inProcessHost + base64.RawURLEncoding.EncodeToString(id[:]),
		swept: make(map[string]struct{})}
}

// memberKey identifies a member.
type memberKey struct{ group, member string }

// alive reports to the coordinator whether a member is active in this Log.
func (g *groups) alive(group, member string) bool {
	_, ok := g.working.Load(memberKey{group, member})
	return ok
}

// service returns the group API, which routes to the right coordinator. It returns nil if there are
// no groups yet and create is false.
func (g *groups) service(ctx context.Context, create bool) (engine.Groups, error) {
	c, err := g.get(ctx, create)
	if c == nil || err != nil {
		return nil, err
	}
	return g.log.engine.Groups(c), nil
}

// get returns this node's coordinator, or nil if there are no groups yet and create is false.
func (g *groups) get(ctx context.Context, create bool) (*coordinator.Coordinator, error) {
	if c := g.instance.Load(); c != nil {
		return c, nil
	}
	t, err := g.log.internalTopic(ctx, offsetsTopic, g.log.cfg.Groups.OffsetsPartitions, create)
	if t == nil || err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.instance.Load(); c != nil {
		return c, nil
	}
	c, err := coordinator.New(g.log.cfg.Groups.options(g.log, t))
	if err != nil {
		return nil, err
	}
	g.instance.Store(c)
	return c, nil
}

// options returns the coordinator's options for the offsets topic t.
func (c GroupsConfig) options(l *Log, t *Topic) coordinator.Options {
	logs := func(ctx context.Context, number int32) (coordinator.Log, error) {
		return l.engine.GroupLog(ctx, number)
	}
	return coordinator.Options{
		Logs:              logs,
		Clock:             l.cfg.Clock,
		Alive:             l.groups.alive,
		Logger:            l.cfg.Logger,
		Topics:            groupTopics{&l.catalog},
		Partitions:        int32(t.NumPartitions()), // fixed at creation, so a group never moves
		SessionTimeout:    c.SessionTimeout,
		HeartbeatInterval: c.HeartbeatInterval,
		GroupSettings: func(group string) coordinator.GroupSettings {
			session, heartbeat := l.groupSettings(group)
			return coordinator.GroupSettings{SessionTimeout: session, HeartbeatInterval: heartbeat, OffsetsRetention: l.offsetsRetention()}
		},
		GroupMaxSize:      c.MaxMembers,
		MinSessionTimeout: sessionTimeoutMin,
		MaxSessionTimeout: sessionTimeoutMax,
		Classic: coordinator.ClassicOptions{
			MinSessionTimeout:     c.MinSessionTimeout,
			MaxSessionTimeout:     c.MaxSessionTimeout,
			InitialRebalanceDelay: c.InitialRebalanceDelay,
		},
	}
}

// close closes the coordinator. No calls may be in flight.
func (g *groups) close() error {
	if c := g.instance.Load(); c != nil {
		return c.Close()
	}
	return nil
}

// sweep removes a group's in-process members from earlier Opens, which may have ended in a crash,
// so that their partitions need not wait for a session timeout. This is safe only on a standalone
// Log, where every live member is either in this process or a client with a real host.
func (g *groups) sweep(ctx context.Context, c engine.Groups, group string) error {
	if !g.log.engine.GroupMembersLocal() {
		return nil // the members may belong to other nodes
	}
	g.mu.Lock()
	_, done := g.swept[group]
	g.mu.Unlock()
	if done {
		return nil
	}
	d, err := c.DescribeGroup(ctx, group)
	if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
		return err
	}
	for _, m := range d.Members {
		if !strings.HasPrefix(m.ClientHost, inProcessHost) || m.ClientHost == g.opening || m.Epoch == coordinator.StaticLeaveEpoch {
			continue
		}
		req := coordinator.HeartbeatRequest{Group: group, Member: m.Member, Epoch: coordinator.LeaveEpoch, InstanceID: m.InstanceID}
		if m.InstanceID != "" {
			req.Epoch = coordinator.StaticLeaveEpoch
		}
		_, err := c.Heartbeat(ctx, req)
		if err != nil && !errors.Is(err, coordinator.ErrUnknownMember) && !errors.Is(err, coordinator.ErrFencedInstance) {
			return err
		}
	}
	g.mu.Lock()
	g.swept[group] = struct{}{}
	g.mu.Unlock()
	return nil
}

// mapGroupError translates a coordinator error into this package's errors.
func (l *Log) mapGroupError(err error) error {
	switch {
	case errors.Is(err, coordinator.ErrClosed):
		return ErrClosed
	case errors.Is(err, coordinator.ErrUnknownTopicOrPartition):
		return fmt.Errorf("%w: %w", ErrUnknownTopic, err)
	}
	if bad := (*coordinator.RequestError)(nil); errors.As(err, &bad) {
		return &ConfigError{Property: bad.Field, Rule: "must be " + bad.Rule}
	}
	return l.mapError(err)
}

// offsetsTopic is the internal topic that stores group state.
const offsetsTopic = engine.OffsetsTopic

// internalTopic returns a coordinator's state topic, or nil if it does not exist and create is
// false.
func (l *Log) internalTopic(ctx context.Context, name string, partitions int, create bool) (*Topic, error) {
	if t := l.catalog.topic(name); t != nil || !create {
		return t, nil
	}
	t, err := l.createTopic(ctx, name, internalTopicConfig(partitions), false)
	if errors.Is(err, ErrTopicExists) {
		t, err = l.Topic(ctx, name) // created concurrently
	}
	return t, err
}

// internalTopicConfig returns the config of a coordinator's state topic. It overrides every topic
// default that could affect how the state is kept.
func internalTopicConfig(partitions int) TopicConfig {
	c := defaultTopicConfig()
	c.Partitions = partitions
	c.CleanupPolicy = Compact
	c.SegmentAge, c.SegmentBytes = 0, 0 // inherited; see Topic.set
	return c
}

// groupTopics adapts the catalog to coordinator.Topics.
type groupTopics struct{ catalog *catalog }

var _ coordinator.Topics = groupTopics{}

func (g groupTopics) Topic(name string) (coordinator.Topic, bool) {
	t := g.catalog.topic(name)
	if t == nil {
		return coordinator.Topic{}, false
	}
	return coordinator.Topic{ID: coordinator.TopicID(t.id), Partitions: int32(t.NumPartitions())}, true
}

func (g groupTopics) Names() []string {
	var names []string
	for _, t := range g.catalog.all() {
		if !isInternalTopic(t.name) {
			names = append(names, t.name)
		}
	}
	return names
}

func (g groupTopics) Changed() <-chan struct{} { return g.catalog.changed.Next() }

// transactionsTopic is the internal topic that stores transaction state.
const transactionsTopic = engine.TransactionsTopic

// transactionsPartitions is the partition count of __transaction_state
// (transaction.state.log.num.partitions).
const transactionsPartitions = 50

// transactions holds a Log's transaction coordinator, which is created on first use.
type transactions struct {
	log      *Log
	instance atomic.Pointer[txn.Coordinator] // written with mu held
	mu       sync.Mutex
}

// get returns this node's coordinator, or nil if there are no transactions yet and create is false.
func (t *transactions) get(ctx context.Context, create bool) (*txn.Coordinator, error) {
	if c := t.instance.Load(); c != nil {
		return c, nil
	}
	topic, err := t.log.internalTopic(ctx, transactionsTopic, transactionsPartitions, create)
	if topic == nil || err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.instance.Load(); c != nil {
		return c, nil
	}
	c, err := txn.New(txn.Options{
		Logs:          t.log.engine.TransactionLog,
		NewProducerID: t.log.producerIDs.Next,
		MaxTimeout:    t.log.cfg.MaxTransactionTimeout,
		Clock:         t.log.cfg.Clock,
		Logger:        t.log.cfg.Logger,
		Partitions:    int32(topic.NumPartitions()), // fixed at creation, so a transactional ID never moves
	})
	if err != nil {
		return nil, err
	}
	t.instance.Store(c)
	return c, nil
}

// resume loads the transaction state after Open, so that transactions left open can time out.
func (t *transactions) resume(ctx context.Context) {
	c, err := t.get(ctx, false)
	for n := 0; c != nil && err == nil && n < t.log.catalog.topic(transactionsTopic).NumPartitions(); n++ {
		if err = c.Load(ctx, int32(n)); errors.Is(err, txn.ErrNotCoordinator) {
			err = nil // another node loads this partition
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, txn.ErrClosed) {
		t.log.cfg.Logger.Error("loading transaction state failed; transactions left open will end only when their producers return", "err", err)
	}
}

// close closes the coordinator. No calls may be in flight.
func (t *transactions) close() error {
	if c := t.instance.Load(); c != nil {
		return c.Close()
	}
	return nil
}

// groupPartition returns the partition of __consumer_offsets that stores a group's offsets.
func (l *Log) groupPartition(ctx context.Context, group string) (int32, error) {
	if err := validateGroupID(group); err != nil {
		return 0, err
	}
	c, err := l.groups.get(ctx, true)
	if err != nil {
		return 0, fmt.Errorf("group %q: %w", group, err)
	}
	return c.PartitionFor(group), nil
}
