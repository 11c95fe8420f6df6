package eventloop

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
)

// ErrLeaderChange is wrapped by the error of a commit that failed because leadership is moving.
var ErrLeaderChange = errors.New("leader change")

// Cycle collects the writes of the requests that share a commit. Each request sees the changes of
// earlier ones. A rejected request writes nothing.
type Cycle interface {
	// Written returns the number of records in the cycle.
	Written() int
	// Full reports whether the cycle should take no further requests.
	Full() bool
}

// StateMachine is the in-memory state and the log of one partition. Its methods are never called
// concurrently.
type StateMachine[C Cycle] interface {
	// Begin starts a cycle and performs any work that is due.
	Begin() C
	// Commit makes the cycle's records durable. After an error the state may differ from the log,
	// and the state machine is closed. Before returning, Commit may call placed once the records
	// are ordered in storage, meaning that later appends by this process are durable only if these
	// records are.
	Commit(ctx context.Context, cycle C, placed func()) error
	// Due returns when Begin next has work to do without a request, or zero for never.
	Due() time.Time
	// Wake returns a channel that is signaled or closed when Begin has work to do now. It may
	// return nil.
	Wake() <-chan struct{}
	// Empty reports whether there is no state and no pending work, so that the goroutine may exit.
	Empty() bool
	// Close waits for the state machine's background work. The ctx passed to Options.Open is
	// already canceled.
	Close()
}

// Options configure a Runtime. Fields are required unless marked optional.
type Options[C Cycle] struct {
	// Topic is the name of the topic, for error messages.
	Topic string
	// Label names the goroutines in profiles.
	Label string
	// Labels identify the Log in profiles, and may be nil.
	Labels *goroutine.Labels
	// Clock provides the timers.
	Clock base.Clock
	// Now returns the monotonic time that StateMachine.Due refers to; see base.Steady.
	Now func() time.Time
	// Open loads a partition. It may block, and is called by one goroutine per partition. ended is
	// when the partition's last non-empty state machine stopped in this process, or zero. If this
	// node does not serve the partition, the error wraps NotCoordinator.
	Open func(ctx context.Context, number int32, ended time.Time) (StateMachine[C], error)
	// Closed and NotCoordinator are the errors that requests get after Close and Unload. If a log
	// fails, requests get an error that wraps Unavailable and the cause.
	Closed, NotCoordinator, Unavailable error
	// Failed is called when the log of a loaded partition fails, except with ErrLeaderChange. It must not block.
	Failed func(number int32, err error)

	// Finish, which is optional, is called on the partition's goroutine once a cycle from
	// StateMachine.Begin is durable and its requests have their responses, even if it wrote nothing.
	Finish func(C)
	// BeginDeferred starts an empty cycle that follows the given one, without performing due work.
	// It is required only for SubmitDeferred.
	BeginDeferred func(after C) C
	// Stopped, which is optional, is called after a partition has stopped or has failed to load, once
	// a request would load it again. It must not block.
	Stopped func(number int32)
}

// Runtime serves the partitions of a topic that this node leads.
type Runtime[C Cycle] struct {
	opts Options[C]

	ctx    context.Context // parent of all partitions' contexts; canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // the partitions' goroutines

	mu     sync.Mutex
	closed bool
	loops  map[int32]*partitionLoop[C] // partitions with a running goroutine
	ended  map[int32]time.Time         // see Options.Open
}

// New returns a Runtime. It does not load any partition.
func New[C Cycle](opts Options[C]) *Runtime[C] {
	l := &Runtime[C]{opts: opts, loops: make(map[int32]*partitionLoop[C]), ended: make(map[int32]time.Time)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Load loads a partition if needed and returns once it can be served. It fails with
// Options.NotCoordinator, Unavailable (wrapping the cause), Closed or ctx's error. If ctx is done,
// loading continues in the background.
func (l *Runtime[C]) Load(ctx context.Context, number int32) error {
	s, err := l.loopFor(number, nil)
	if err != nil {
		return err
	}
	select {
	case <-s.ready:
		return nil
	case <-s.done:
		select {
		case <-s.ready: // loaded, but has since stopped or was empty
			return nil
		default:
			return s.reason()
		}
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unload stops serving a partition, for example after losing its leadership. Waiting requests fail
// with Options.NotCoordinator, an in-flight commit is canceled, and the in-memory state is
// discarded. Unload returns once the StateMachine is closed. A later request reloads the partition.
func (l *Runtime[C]) Unload(number int32) {
	if s := l.running(number); s != nil {
		s.stop(l.opts.NotCoordinator)
		<-s.done
	}
}

// Close stops all partitions and waits for them. Later requests fail with Options.Closed. Close may
// be called more than once.
func (l *Runtime[C]) Close() {
	l.mu.Lock()
	l.closed = true
	loops := slices.Collect(maps.Values(l.loops))
	l.mu.Unlock()
	for _, s := range loops {
		s.stop(l.opts.Closed)
	}
	l.cancel()
	l.wg.Wait()
}

// running returns a partition's event loop, or nil if it has none.
func (l *Runtime[C]) running(number int32) *partitionLoop[C] {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.loops[number]
}

// loopFor returns a partition's event loop, starting it if needed. A new loop starts with first, if
// not nil, already queued.
func (l *Runtime[C]) loopFor(number int32, first *op[C]) (*partitionLoop[C], error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, l.opts.Closed
	}
	s := l.loops[number]
	if s == nil {
		s = &partitionLoop[C]{rt: l, number: number, ops: make(chan *op[C], maxQueuedRequests),
			ready: make(chan struct{}), done: make(chan struct{})}
		if first != nil {
			s.ops <- first
			first.queued = true
		}
		var ctx context.Context
		ctx, s.cancel = context.WithCancel(l.ctx)
		l.loops[number] = s
		l.wg.Go(func() { s.run(ctx) })
	}
	return s, nil
}

// remove unregisters an event loop whose goroutine is exiting.
func (l *Runtime[C]) remove(s *partitionLoop[C]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.loops, s.number)
	if s.machine != nil && !s.machine.Empty() {
		l.ended[s.number] = time.Now()
	}
}
