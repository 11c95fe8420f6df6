package member

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/consume"
)

// Member is a member of a consumer group. It is safe for concurrent use, but only one goroutine may poll at a time.
type Member struct {
	env      Env
	coord    engine.Groups
	opts     Options
	group    string
	id       string
	topics   []string
	found    map[string]foundTopic // topics that existed when the member was created
	consumer *consume.Consumer
	// nodeSession, unless 0, is the silence after which the member may have been removed with its node.
	nodeSession time.Duration

	ctx          context.Context // context of the background goroutine
	cancel       context.CancelFunc
	ended        chan struct{}   // closed when the goroutine exits
	graceCtx     context.Context // canceled shortly after Close is called; see whileOpen
	endGrace     context.CancelFunc
	kick         chan struct{} // requests a heartbeat; capacity 1
	groupChanged <-chan struct{}
	unsubscribe  func()

	// pollLock is a channel mutex held by Poll and by each step of Records. Close acquires it and
	// never releases it.
	pollLock chan struct{}
	// inside is set during a Poll or a step of Records, and steps counts the completed ones. The
	// goroutine uses them to enforce max.poll.interval.ms.
	inside atomic.Bool
	steps  atomic.Uint64
	// pending is set when reconcile has work to do.
	pending atomic.Bool
	// unstable is set when newly assigned partitions may be waiting for an open transaction that
	// could change their committed offsets.
	unstable atomic.Bool
	// reconcileFailure tracks a recurring error of reconcile; guarded by pollLock.
	reconcileFailure statelog.Pace
	// cutOff is set if a poll's deadline ended the last attempt to reconcile, and overdue once a heartbeat has
	// succeeded since; see attempt.
	cutOff, overdue atomic.Bool

	// requestLock is a channel mutex held during requests that change the group, so that commits
	// and revocations stay ordered. Lock order: pollLock, requestLock, mu, consumer.mu.
	requestLock chan struct{}

	mu             sync.Mutex
	state          state
	closing        bool
	closed         chan struct{} // closed when Close has finished
	closeErr       error
	epoch          int32
	given          []coordinator.TopicPartitions // latest assignment from the coordinator
	target         map[base.TopicPartition]grant // the same assignment, indexed by partition
	grants         uint64                        // number of responses that carried an assignment
	owned          map[base.TopicPartition]*Partition
	marked         *Partition    // most recently marked partition, or nil
	full           bool          // the next heartbeat must be a full one
	pendingErr     error         // for the next Poll to return, or nil
	reported       statelog.Pace // throttles repeats of pendingErr
	membership     membership
	lost           error // from Env.NewLostError
	lostPartitions []base.TopicPartition
	unreportedLost []base.TopicPartition // lost partitions not yet passed to OnLost
}

// state is the lifecycle state of a member.
type state uint8

const (
	stateJoining state = iota
	stateJoined
	stateLost // lost; Poll has not reported it yet
	stateOut  // Poll has reported the loss; the next Poll rejoins
	stateLeft
)

// foundTopic records a topic's ID and partition count when the member was created.
type foundTopic struct {
	id         coordinator.TopicID
	partitions int
}

// grant is one assignment of a partition to the member. Revoking and reassigning the partition
// creates a different grant, because another member may have read it in between.
type grant struct {
	topicID coordinator.TopicID
	since   uint64 // value of Member.grants at assignment
}

// Partition is one period in which a member owns a partition. If the partition is revoked and reassigned, the
// member has another Partition for it.
type Partition struct {
	tp      base.TopicPartition
	topicID coordinator.TopicID
	cursor  *consume.Cursor
	// next is the offset to commit, and committed is the last committed offset.
	next, committed base.Offset
	epoch           base.LeaderEpoch // of the last marked record
	revoking        bool             // OnRevoked has been called
	// pinned keeps the committed offset as it is until the next mark. Its metadata is the program's, or a commit
	// with a transaction has failed, and may yet have stored a higher offset.
	pinned bool
}

// Name returns the partition's topic and number.
func (o *Partition) Name() base.TopicPartition { return o.tp }

// Join creates a member and blocks until it has joined the group. Its partitions are assigned during the first
// poll. The names and opts must be valid.
//
// The caller must have been admitted by the call gate, and must close the member before the gate waits for the
// calls in flight.
func Join(ctx context.Context, env Env, group string, topics []string, opts Options) (*Member, error) {
	var coord engine.Groups
	err := engine.RetryTimeouts(ctx, func() (err error) {
		coord, err = env.Groups.Service(ctx, true)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := env.Groups.Sweep(ctx, coord, group); err != nil {
		return nil, coordhost.MapError(err)
	}
	m := newMember(env, coord, group, topics, opts)
	m.groupChanged, m.unsubscribe = coord.Watch(group, m.id)
	if err := m.heartbeat(ctx); err != nil {
		if err == engine.ErrClosed || ctx.Err() != nil {
			// The join may have succeeded anyway.
			leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), RequestTimeout)
			stop := env.Calls.OnOutage(func(error) { cancel() })
			err = errors.Join(err, m.sendLeave(leaving))
			stop()
			cancel()
		}
		m.unsubscribe()
		m.cancel()
		m.endGrace()
		m.consumer.Close()
		return nil, coordhost.MapError(err)
	}
	for _, name := range topics {
		if env.Catalog.Topic(name) == nil {
			env.Logger.Warn("subscribed topic does not exist; it will be read once created", "group", group, "topic", name)
		}
	}
	go m.run()
	return m, nil
}

// newMember returns a member that has not joined and has no goroutine.
func newMember(env Env, coord engine.Groups, group string, topics []string, opts Options) *Member {
	reading := env.Env
	reading.Logger, opts.Consumer.Group = env.Logger.With("group", group), group
	opts.Consumer.NeedsTombstones = true
	m := &Member{
		env: env, coord: coord, opts: opts.withDefaults(), group: group, topics: slices.Clone(topics),
		consumer: consume.New(reading, opts.Consumer),
		ended:    make(chan struct{}), kick: make(chan struct{}, 1),
		pollLock: make(chan struct{}, 1), requestLock: make(chan struct{}, 1), closed: make(chan struct{}),
		owned: make(map[base.TopicPartition]*Partition), found: make(map[string]foundTopic),
	}
	for _, name := range topics {
		if t := env.Catalog.Topic(name); t != nil {
			m.found[name] = foundTopic{coordinator.TopicID(t.ID), len(t.Partitions())}
		}
	}
	// A static member and a raised session timeout both ask to keep the partitions during an outage.
	m.id, m.nodeSession = env.Groups.NewMemberID(opts.InstanceID == "" && m.session() <= groupconfig.DefaultSessionTimeout)
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.graceCtx, m.endGrace = context.WithCancel(context.Background())
	return m
}

// Poll reconciles, and then returns the next records like [consume.Consumer.Poll]. It reports the loss of the
// membership once; the next Poll rejoins the group.
func (m *Member) Poll(ctx context.Context, max int) ([]engine.Record, error) {
	if err := m.env.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer m.env.Calls.End()
	if err := m.enter(); err != nil {
		return nil, err
	}
	defer m.exit()
	for {
		if err := m.reconcile(ctx); err != nil {
			return nil, err
		}
		rs, err := m.consumer.Poll(ctx, max)
		if err == nil || !m.handleInternally(err) {
			return rs, err
		}
	}
}

// enter acquires pollLock without blocking.
func (m *Member) enter() error {
	select {
	case m.pollLock <- struct{}{}:
		m.inside.Store(true)
		return nil
	default:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closing {
		return engine.ErrClosed
	}
	return consume.ErrConcurrentPoll
}

func (m *Member) exit() {
	m.steps.Add(1)
	m.inside.Store(false)
	<-m.pollLock
}

// handleInternally handles the consumer errors that the caller should not see, and reports whether
// err was one of them.
func (m *Member) handleInternally(err error) bool {
	if errors.Is(err, engine.ErrTopicDeleted) {
		m.consumer.UnassignDeleted() // the coordinator revokes the partitions
		return true
	}
	return err == consume.ErrInterrupted
}

// Records is like [consume.Consumer.Records], but reconciles between records.
func (m *Member) Records(ctx context.Context) iter.Seq2[*engine.Record, error] {
	return func(yield func(*engine.Record, error) bool) {
		if ctx == nil {
			yield(nil, calls.ContextError(ctx))
			return
		}
		last := func(err error) bool {
			return errors.Is(err, engine.ErrClosed) || err == consume.ErrConcurrentPoll || ctx.Err() != nil && errors.Is(err, ctx.Err())
		}
		for {
			if err := m.step(ctx); err != nil {
				if !yield(nil, err) || last(err) {
					return
				}
				m.steps.Add(1)
				continue
			}
			for r, err := range m.consumer.Records(ctx) {
				if err != nil && m.handleInternally(err) {
					break
				}
				if !yield(r, err) || err != nil && last(err) {
					return
				}
				m.steps.Add(1)
				if m.pending.Load() {
					break // reconcile between records
				}
			}
		}
	}
}

// step runs reconcile for Records.
func (m *Member) step(ctx context.Context) error {
	if err := m.env.Calls.Begin(ctx); err != nil {
		return err
	}
	defer m.env.Calls.End()
	if err := m.enter(); err != nil {
		return err
	}
	defer m.exit()
	return m.reconcile(ctx)
}

// Close calls OnRevoked, commits the marks and leaves the group. It returns the commit's error, or a loss that no
// poll has reported. It may be called more than once, but not from one of the member's callbacks.
func (m *Member) Close() error { return m.close(true) }

// Abandon is like Close, but does not wait for a coordinator that the caller knows to be unreachable.
func (m *Member) Abandon() error { return m.close(false) }

func (m *Member) close(reachable bool) error {
	m.mu.Lock()
	if m.closing {
		m.mu.Unlock()
		<-m.closed
		return m.closeErr
	}
	m.closing = true
	m.mu.Unlock()
	defer close(m.closed)
	m.pending.Store(true)
	m.consumer.Interrupt()
	defer m.endGrace()
	defer time.AfterFunc(RequestTimeout, m.endGrace).Stop()
	ctx, abandon := context.WithCancelCause(context.Background()) // not canceled otherwise, because callbacks get it
	defer m.env.Calls.OnOutage(func(cause error) {
		abandon(cause)
		m.endGrace()
		m.cancel()
	})()
	m.pollLock <- struct{}{} // never released

	// A Records loop in another goroutine may be between records.
	err := m.consumer.Pause()
	if !reachable {
		m.cancel() // ends a heartbeat in flight
		abandon(nil)
	}
	err = errors.Join(err, m.depart(ctx))
	m.cancel()
	<-m.ended
	m.unsubscribe()
	m.consumer.Close()
	m.closeErr = err
	return err
}

// whileOpen returns a context that is also canceled shortly after Close is called, for operations
// that Close waits for. Pass the operation's error to done, and return its result.
func (m *Member) whileOpen(ctx context.Context) (bounded context.Context, done func(error) error) {
	bounded, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(m.graceCtx, cancel)
	return bounded, func(err error) error {
		if !stop() && err != nil && ctx.Err() == nil {
			err = errors.Join(engine.ErrClosed, err)
		}
		cancel()
		return err
	}
}

// Group returns the group ID.
func (m *Member) Group() string { return m.group }

// ID returns the member ID.
func (m *Member) ID() string { return m.id }

// Assignment returns the partitions that have been reported to OnAssigned, sorted.
func (m *Member) Assignment() []base.TopicPartition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return sortedPartitions(m.owned, func(*Partition) bool { return true })
}

// Consumer returns the consumer of the member's partitions, for pausing, seeking and inspecting them. The caller
// must not poll it, close it or change its assignment.
func (m *Member) Consumer() *consume.Consumer { return m.consumer }
