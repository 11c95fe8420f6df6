package mirror

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// stopTimeout is how long a mirror that is stopping may take to commit the records in flight.
const stopTimeout = 5 * time.Second

// Mirror copies topics from a source to a target while [Mirror.Run] runs. It holds no resources otherwise. Its methods
// are safe for concurrent use.
type Mirror struct {
	source, target Endpoint
	cfg            Config
	tracker        *tracker
	wall           wallClock
	running        atomic.Bool
}

// New returns a mirror from source to target. It returns an error only for invalid settings, and connects to nothing.
func New(source, target Endpoint, cfg Config) (*Mirror, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	if err := source.validate(); err != nil {
		return nil, fmt.Errorf("mirror: source: %w", err)
	}
	if err := target.validate(); err != nil {
		return nil, fmt.Errorf("mirror: target: %w", err)
	}
	return &Mirror{source: source, target: target, cfg: cfg, tracker: newTracker(&cfg), wall: mirrorstate.Now}, nil
}

// Run copies records until ctx ends. It retries every fault, and reports it in the log and in [Mirror.Status].
//
// When ctx ends, Run takes up to 5 s to commit the records in flight, leaves its group, and returns nil. It returns
// [leat.ErrClosed] if a local Log is closed first, and [ErrRunning] if it is running already. Run can be called again.
func (m *Mirror) Run(ctx context.Context) (err error) {
	if !m.running.CompareAndSwap(false, true) {
		return ErrRunning
	}
	defer m.running.Store(false)
	m.tracker.update(func() { m.tracker.ended = nil })
	defer func() {
		m.tracker.setRole(Stopped)
		m.tracker.update(func() { m.tracker.ended = err })
	}()
	return m.connected(ctx, func(ctx, open context.Context, source, target *cluster) error {
		r := &run{cfg: &m.cfg, tracker: m.tracker, wall: m.wall, source: source, target: target, member: newMember(source, &m.cfg)}
		r.serve(ctx, open)
		return nil
	})
}

// connected opens both endpoints for the duration of f. Both contexts of f end if a local Log is closed, which is
// then the result. Only the first also ends with ctx.
func (m *Mirror) connected(ctx context.Context, f func(ctx, open context.Context, source, target *cluster) error) error {
	open, closed := context.WithCancelCause(context.WithoutCancel(ctx))
	defer closed(nil)
	source, err := m.source.open("source", &m.cfg, closed)
	if err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	defer source.close()
	target, err := m.target.open("target", &m.cfg, closed)
	if err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	defer target.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(open, cancel)()
	err = f(ctx, open, source, target)
	if err = cmp.Or(context.Cause(open), err); err != nil {
		return fmt.Errorf("mirror: %w", errortext.Wrap(err, ""))
	}
	return nil
}

// Flush waits until the target has acknowledged every record that the source acknowledged before the call, unless it is
// dropped or lost. [Mirror.Run] must run meanwhile, and may be a standby. Flush waits through outages, and for open
// transactions of the source. It does not ask the target whether it still has earlier copies, and a read_committed
// consumer may see the last transaction a moment later.
//
// If ctx ends first, the error matches ctx's and includes the mirror's current one. Flush also returns once an attempt
// has failed in a way that retries do not fix: with a [*RecordError], [ErrTargetChanged], [ErrNameInUse], a missing
// source topic, or a failed authentication or authorization. While [Config.DeleteAfter] keeps records whose copies
// the target has deleted, Flush waits as usual, and then returns [ErrTargetRetention]. It likewise returns
// [ErrDeletionsMissing] while a partition has that error.
func (m *Mirror) Flush(ctx context.Context) error {
	f := m.tracker.beginFlush()
	for {
		changed, err := m.tracker.check(f)
		if changed == nil {
			if err != nil {
				return fmt.Errorf("mirror: flush failed: %w", err)
			}
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if err != nil {
				return fmt.Errorf("mirror: flush failed: %w: %w", ctx.Err(), err)
			}
			return ctx.Err()
		}
	}
}

// Status returns the mirror's state. It does not block, and sends no request.
func (m *Mirror) Status() Status { return m.tracker.status() }

// run is one call of Run. Its goroutines are the member, the watcher and, while the mirror is active, the copier.
type run struct {
	cfg            *Config
	tracker        *tracker
	wall           wallClock
	source, target *cluster
	member         *member
	saving         base.WaitMutex // keeps commits in order
	wasStandby     bool           // changes only while no role has goroutines

	// Only the watcher uses these.
	checks map[base.TopicPartition]*targetCheck // of a standby
	dials  int64                                // of the source's admin client, at the last listing
}

// serve takes the roles that the group assigns, until ctx ends. Work in flight may continue until open ends.
func (r *run) serve(ctx, open context.Context) {
	role := Joining
	stop := r.assume(ctx, open, role)
	r.member.run(ctx, r.tracker.rejoin, func(now Role, err error) {
		if now != role {
			stop()
			role, stop = now, r.assume(ctx, open, now)
		}
		r.tracker.report(groupFault, err)
	})
	stop()
	if open.Err() != nil {
		return
	}
	if err := r.member.leave(ctx); err != nil {
		r.cfg.Logger.Warn("mirror: leaving the group failed; a successor waits for the session to expire", "err", errortext.Wrap(err, ""))
	}
}

// assume starts the goroutines of a role, and returns a function that stops them.
func (r *run) assume(ctx, open context.Context, role Role) (stop func()) {
	r.tracker.setRole(role)
	r.wasStandby, r.checks = r.wasStandby || role == Standby, make(map[base.TopicPartition]*targetCheck)
	if role != Joining {
		r.cfg.Logger.Info("mirror: joined group", "role", role.String())
	}
	ctx, cancel := context.WithCancel(ctx)
	finish, abort := context.WithCancel(open)
	var running sync.WaitGroup
	reshaped := make(chan struct{}, 1) // never closed
	running.Go(func() { r.watch(ctx, role, reshaped) })
	if role == Active {
		running.Go(func() { newCopier(r, ctx, finish).copy(reshaped) })
	}
	return func() {
		defer abort()
		timeout := stopTimeout
		if ctx.Err() == nil { // the role is lost, so nothing can be committed
			timeout = 0
		}
		cancel()
		defer time.AfterFunc(timeout, abort).Stop()
		running.Wait()
	}
}
