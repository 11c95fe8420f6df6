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

// inProcessHost begins the client host of this library's own members; behind it
// is which opening of the Log they belong to.
const inProcessHost = "in-process/"

// groups is a Log's group coordinator. It is made when a group is asked for
// first: a Log without groups has neither its goroutines nor its topic.
type groups struct {
	log *Log
	// opening names this opening of the Log.
	opening string

	made atomic.Pointer[coordinator.Coordinator] // set with mu

	mu sync.Mutex
	// swept has the groups whose members of earlier openings are gone.
	swept map[string]struct{}

	// working has the members of this Log that are in their groups and send heartbeats.
	working sync.Map // of memberKey

	commits, commitErrors, assigned, revoked, lost atomic.Int64 // for Metrics
}

func newGroups(l *Log) *groups {
	var id [12]byte
	_, _ = rand.Read(id[:]) // never fails, by its documentation
	return &groups{log: l, opening: inProcessHost + base64.RawURLEncoding.EncodeToString(id[:]),
		swept: make(map[string]struct{})}
}

// memberKey names a member.
type memberKey struct{ group, member string }

// alive is for the coordinator: it reports whether a member is at work in this Log.
func (g *groups) alive(group, member string) bool {
	_, ok := g.working.Load(memberKey{group, member})
	return ok
}

// service returns the coordinators to use, nil if there are no groups yet and create
// is false.
func (g *groups) service(ctx context.Context, create bool) (engine.Groups, error) {
	c, err := g.get(ctx, create)
	if c == nil || err != nil {
		return nil, err
	}
	return g.log.engine.Groups(c), nil
}

// get returns this node's coordinator, nil if there are no groups yet and create is
// false.
func (g *groups) get(ctx context.Context, create bool) (*coordinator.Coordinator, error) {
	if c := g.made.Load(); c != nil {
		return c, nil
	}
	t, err := g.log.internalTopic(ctx, offsetsTopic, g.log.cfg.Groups.OffsetsPartitions, create)
	if t == nil || err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.made.Load(); c != nil {
		return c, nil
	}
	c, err := coordinator.New(g.log.cfg.Groups.options(g.log, t))
	if err != nil {
		return nil, err
	}
	g.made.Store(c)
	return c, nil
}

// options are those of the coordinator whose topic of offsets is t.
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
		Partitions:        int32(t.NumPartitions()), // as it was made: a group never moves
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

// close ends the coordinator, after the last call.
func (g *groups) close() error {
	if c := g.made.Load(); c != nil {
		return c.Close()
	}
	return nil
}

// sweep makes the members of a group leave that belonged to an earlier opening of
// this Log, which has ended, perhaps by a crash: their partitions do not wait for
// their sessions to run out. It holds as long as a Log has its directory to
// itself: a group's members are then of this process, or clients with a host of
// their own.
func (g *groups) sweep(ctx context.Context, c engine.Groups, group string) error {
	if !g.log.engine.AloneWithGroups() {
		return nil // they may be of other nodes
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

// mapGroupError tells an error of the coordinator in the package's terms.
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

// offsetsTopic is the internal topic that groups live in.
const offsetsTopic = engine.OffsetsTopic

// internalTopic returns a topic that a coordinator lives in, nil if there is none and create is
// false.
func (l *Log) internalTopic(ctx context.Context, name string, partitions int, create bool) (*Topic, error) {
	if t := l.catalog.topic(name); t != nil || !create {
		return t, nil
	}
	t, err := l.createTopic(ctx, name, internalTopicConfig(partitions), false)
	if errors.Is(err, ErrTopicExists) {
		t, err = l.Topic(ctx, name) // somebody else was first
	}
	return t, err
}

// internalTopicConfig leaves nothing to the Log's topic defaults that would
// change how coordinators keep their state.
func internalTopicConfig(partitions int) TopicConfig {
	c := defaultTopicConfig()
	c.Partitions = partitions
	c.CleanupPolicy = Compact
	c.SegmentAge, c.SegmentBytes = 0, 0 // what an internal topic has
	return c
}

// groupTopics is the catalog as the coordinator sees it.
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

// transactionsTopic is the internal topic that transactions live in.
const transactionsTopic = engine.TransactionsTopic

// transactionsPartitions is how many partitions __transaction_state gets
// (transaction.state.log.num.partitions).
const transactionsPartitions = 50

// transactions is a Log's coordinator of transactions. It is made when a transactional id is asked
// for first, as that of groups.
type transactions struct {
	log  *Log
	made atomic.Pointer[txn.Coordinator] // set with mu
	mu   sync.Mutex
}

// get returns this node's coordinator, nil if there are no transactions yet and create is false.
func (t *transactions) get(ctx context.Context, create bool) (*txn.Coordinator, error) {
	if c := t.made.Load(); c != nil {
		return c, nil
	}
	topic, err := t.log.internalTopic(ctx, transactionsTopic, transactionsPartitions, create)
	if topic == nil || err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.made.Load(); c != nil {
		return c, nil
	}
	c, err := txn.New(txn.Options{
		Logs:          t.log.engine.TransactionLog,
		NewProducerID: t.log.producerIDs.Next,
		MaxTimeout:    t.log.cfg.MaxTransactionTimeout,
		Clock:         t.log.cfg.Clock,
		Logger:        t.log.cfg.Logger,
		Partitions:    int32(topic.NumPartitions()), // as it was made: an id never moves
	})
	if err != nil {
		return nil, err
	}
	t.made.Store(c)
	return c, nil
}

// resume goes on with what an earlier opening left: transactions that are open time out, which takes
// a coordinator that knows them.
func (t *transactions) resume(ctx context.Context) {
	c, err := t.get(ctx, false)
	for n := 0; c != nil && err == nil && n < t.log.catalog.topic(transactionsTopic).NumPartitions(); n++ {
		if err = c.Load(ctx, int32(n)); errors.Is(err, txn.ErrNotCoordinator) {
			err = nil // another node does that
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, txn.ErrClosed) {
		t.log.cfg.Logger.Error("transactions that were open when the Log was closed cannot be read: they end when their producer comes back", "err", err)
	}
}

// close ends the coordinator, after the last call.
func (t *transactions) close() error {
	if c := t.made.Load(); c != nil {
		return c.Close()
	}
	return nil
}

// groupPartition returns which partition of __consumer_offsets has the offsets of a group.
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
