package aggregate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/restart"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/groupadmin"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// ErrMissingHistory is documented in the root package.
var ErrMissingHistory = errors.New("the source lacks records that the aggregate needs")

const (
	// retryDelay is how long a process that has failed leaves the aggregate to the others.
	retryDelay = 30 * time.Second
	// diskFullWait is how long Sync gives the writer to find that a full disk has space again.
	diskFullWait = 3 * diskFullRetry
)

// Env is what aggregates need of their Log.
type Env struct {
	member.Env
	Topics     *catalog.Admin
	GroupAdmin *groupadmin.Admin
	Tables     *table.Set
	Updates    *update.Runner
	Guard      *clockguard.Guard
	// NoElection makes every process write, so that tests exercise the fence.
	NoElection bool
}

// Options describes a version. The root package's AggregateConfig documents the settings.
type Options struct {
	Name    string
	Version int
	Source  *catalog.Topic
	// KeyShape and ValueShape are stored with a new table.
	KeyShape, ValueShape string
	Folder               Folder

	Interval                                   time.Duration
	AllowMissingHistory, AllowChangedFunctions bool
}

// Aggregate is this process's part in one version. It is safe for concurrent use.
type Aggregate struct {
	env  Env
	opts Options
	name string // of the table and the group

	open    context.Context // canceled by Close
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
	changed engine.Broadcast // fired by each change of state

	mu    sync.Mutex
	state state
}

// state is what a process knows about a version.
type state struct {
	rows, positions *table.Table          // of the latest session
	latest          aggregatestate.Stored // as the watch has delivered it
	// failure has ended the latest session, at the position with the offset failedAt.
	failure  error
	failedAt base.Offset
	unused   []string // the writer's alerts about other versions
}

// failed returns this process's failure, unless another writer has got past it.
func (s *state) failed() error {
	if s.failure != nil && (s.latest.At <= s.failedAt || s.latest.Failure.Text == failureOf(s.failure).Text) {
		return s.failure
	}
	return nil
}

// Open opens a version, and maintains it until Close. The caller must have entered Env.Calls, and must close the aggregate
// before that waits for the calls in flight.
func Open(ctx context.Context, env Env, o Options) (*Aggregate, error) {
	a := &Aggregate{env: env, opts: o, name: aggregatestate.Table(o.Name, o.Version)}
	a.env.Logger = env.Logger.With("aggregate", a.name)
	switch {
	case o.Name == "":
		return nil, &engine.ConfigError{Property: "name", Rule: "must not be empty"}
	case o.Version < 1:
		return nil, &engine.ConfigError{Property: "Version", Value: strconv.Itoa(o.Version), Rule: "must not be negative"}
	case o.Interval < 0:
		return nil, &engine.ConfigError{Property: "Interval", Value: o.Interval.String(), Rule: "must not be negative"}
	}
	ctx, done := env.Calls.UntilStopping(ctx)
	s, err := a.openSession(ctx)
	if err = done(err); err != nil {
		return nil, a.wrap(err)
	}
	a.open, a.cancel = context.WithCancelCause(engine.Persistent(context.Background()))
	for _, task := range []func(){a.watch, func() { a.run(s) }} {
		a.running.Add(1)
		env.Calls.Continue(func() {
			defer a.running.Done()
			env.Labels.Set(goroutine.Call)
			task()
		})
	}
	return a, nil
}

// Sync waits until the rows include every record that was acknowledged before the call, and returns their table.
func (a *Aggregate) Sync(ctx context.Context) (_ *table.Table, err error) {
	if err := a.env.Callouts.CheckWait(a); err != nil {
		return nil, err
	}
	if err := a.env.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.env.Calls.End()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(a.open, func() { cancel(calls.ErrClosing) })()
	ends, err := a.env.Topics.Ends(ctx, a.opts.Source)
	patience := time.NewTimer(diskFullWait)
	defer patience.Stop()
	for hasWaited := false; err == nil; {
		changed := a.changed.Next()
		s := a.read()
		if s.failed() != nil { // a corrected program may have committed meanwhile
			s = a.current(ctx)
		}
		// A visible position belongs to a committed transaction, whose rows every later Get and Scan sees.
		isOfRows := s.latest.TableID == aggregatestate.ID(s.rows.Topic.ID) && !s.rows.Topic.Deleted()
		isReadable := isOfRows && s.latest.Built && s.latest.Failure.Text == ""
		switch {
		case a.open.Err() != nil:
			return nil, engine.ErrClosed
		case isReadable && s.latest.Covers(ends):
			s.rows.NoteCurrent()
			return s.rows, nil
		case s.failed() != nil:
			s.rows.ForgetCurrent()
			return nil, a.wrap(s.failure)
		case s.latest.Failure.DiskFull && hasWaited:
			return nil, a.wrap(errDiskFull)
		}
		select {
		case <-changed:
		case <-patience.C:
			hasWaited = true
		case <-ctx.Done():
			lag, _ := s.latest.Lag(ends)
			err = fmt.Errorf("still %d offsets behind: %w", lag, ctx.Err())
			if cause := s.latest.Failure.Text; cause != "" {
				err = fmt.Errorf("%w; the aggregate has stopped: %s", err, cause)
			}
		}
	}
	return nil, a.wrap(calls.ClosedError(ctx, err))
}

// Rows returns the table of the rows, whatever their state.
func (a *Aggregate) Rows() *table.Table { return a.read().rows }

// Alerts describes a failure of any process, and the unused versions that the writer may not delete.
func (a *Aggregate) Alerts() []string {
	s := a.read()
	text := s.latest.Failure.Text
	if err := s.failed(); err != nil {
		text = failureOf(err).Text
	}
	if text == "" {
		return s.unused
	}
	return append(slices.Clone(s.unused), "aggregate "+a.name+" has stopped: "+text)
}

// Close ends this process's part, and waits for its goroutines. It may be called more than once.
func (a *Aggregate) Close() error {
	if err := a.env.Callouts.CheckWait(a); err != nil {
		return err
	}
	a.cancel(calls.ErrClosing)
	a.running.Wait()
	a.read().rows.ForgetCurrent()
	return nil
}

func (a *Aggregate) wrap(err error) error { return fmt.Errorf("aggregate %s: %w", a.name, err) }

func (a *Aggregate) read() state {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state
}

// current returns the state with the stored position, which the watch may not have delivered yet. If that position cannot
// be read, the state keeps the delivered one, so that the caller reports the aggregate's failure instead of the failed read.
func (a *Aggregate) current(ctx context.Context) state {
	s := a.read()
	if p, err := readPosition(ctx, s.positions, a.opts.Version); err == nil {
		s.latest = p
	}
	return s
}

func (a *Aggregate) change(fn func(*state)) {
	a.mu.Lock()
	fn(&a.state)
	a.mu.Unlock()
	a.changed.Fire()
}

// run serves s and the sessions that follow it, until Close.
func (a *Aggregate) run(s *session) {
	again := restart.Options{Stopping: a.open, Clock: base.SystemClock{}, Logger: a.env.Logger, IsTemporary: a.isTemporary}
	for {
		var at base.Offset
		err := restart.Run(a.open, again, func() (err error) {
			at = 0
			if s == nil {
				s, err = a.openSession(a.open)
			}
			if err == nil {
				err = s.serve(a.open)
				at, s = s.failedAt, nil
			}
			return err
		})
		if a.open.Err() != nil {
			return
		}
		a.env.Logger.Error("aggregate stopped; retrying in 30 s", "err", err)
		if at <= 0 { // no writer has stored the failure, and the session's own commits must not count as getting past it
			at = a.current(a.open).latest.At
		}
		leave := a.standBy()
		a.change(func(s *state) { s.failure, s.failedAt = err, at })
		closed := base.Sleep(a.open, base.SystemClock{}, retryDelay)
		leave()
		if closed != nil {
			return
		}
	}
}

// isTemporary reports whether a new session may succeed at once. It rebuilds a table that has been deleted.
func (a *Aggregate) isTemporary(err error) bool {
	if _, own := errors.AsType[*recordError](err); own { // a function may return any error
		return false
	}
	return a.env.Updates.IsOutage(err) || errors.Is(err, storetype.ErrRemote) || catalog.IsGone(err) && !a.opts.Source.Deleted()
}

// watch keeps state.latest current, until Close.
func (a *Aggregate) watch() {
	for {
		err := a.followPosition()
		a.env.Logger.Debug("watching the position failed", "err", err) // the sessions report a lasting cause
		if base.Sleep(a.open, base.SystemClock{}, time.Second) != nil {
			return
		}
	}
}

// followPosition publishes the position after the initial rows, and then after each commit, whose last row is the head.
func (a *Aggregate) followPosition() error {
	version, all, isReady := a.opts.Version, make(aggregatestate.Versions), false
	head := aggregatestate.Key(version)
	for c, err := range a.read().positions.Changes(a.open, keysOf(version), table.Position{}) {
		isHead := bytes.Equal(c.Record.Key, head)
		switch {
		case c.Kind == table.ChangePut:
			err = all.Apply(c.Record.Key, c.Record.Value, c.Record.Offset)
		case c.Kind == table.ChangeDelete && isHead:
			all[version] = aggregatestate.Stored{At: c.Record.Offset}
		case c.Kind == table.ChangeReady:
			isReady = true
		}
		if err != nil {
			return err
		}
		if c.Kind == table.ChangeReady || (isReady && isHead) {
			a.publish(all[version])
		}
	}
	return nil
}

func (a *Aggregate) publish(p aggregatestate.Stored) {
	p.Partitions = slices.Clone(p.Partitions) // the next pages change them in place
	a.change(func(s *state) {
		s.latest = p
		if p.Failure.Text != "" {
			s.rows.ForgetCurrent()
		}
	})
}
