package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
)

const (
	// sleepMillisMax limits one wait, so that a step of the wall clock delays a tick by no more.
	sleepMillisMax = 60_000
	// stepMillisMax is the largest unconfirmed step of the clock that CatchUp follows. On some systems, a sleep is a step.
	stepMillisMax = 24 * 60 * 60_000
	// downtimeMillisMax is the same for a start, where a wrong clock looks like downtime.
	downtimeMillisMax = 180 * stepMillisMax
	// The real time after a failure doubles between these limits.
	retryMin, retryMax = 250 * time.Millisecond, 30 * time.Second
	// attemptTimeout limits one transaction, so that an unavailable partition is reported.
	attemptTimeout = 30 * time.Second
	// alertsMax limits the schedules that Alerts names.
	alertsMax = 10
)

// Run runs the schedules whenever this node leads their table, until the Log closes.
func (s *Service) Run() {
	s.o.Labels.Set(goroutine.Queue)
	ctx, topics := s.o.Calls.Stopping(), s.o.Topics.Catalog
	replaced := make(chan struct{}, 1) // never closed
	defer topics.Observe(func(name string) {
		if name == engine.SchedulesTopic {
			base.Signal(replaced)
		}
	})()
	var led *catalog.Topic
	stop := func() {}
	for ctx.Err() == nil {
		elected, t := s.o.Members.RolesChanged(), topics.Topic(engine.SchedulesTopic)
		if t == nil {
			elected = nil
		} else if !t.OwnedByLog() || !s.o.Leads(t.Partitions()[0].At) {
			t = nil
		}
		if t != led {
			stop()
			led, stop = t, func() {}
			if t != nil {
				stop = start(ctx, func(ctx context.Context) {
					s.persist(ctx, "", func() error { return s.follow(ctx, t) })
				})
			}
		}
		select {
		case <-elected:
		case <-replaced:
		case <-ctx.Done():
		}
	}
	stop()
}

// start runs fn on a new goroutine. stop cancels its context, and waits for it.
func start(ctx context.Context, fn func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { fn(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// persist calls fn until ctx is done, and pauses after its errors. name is a key of Service.failing.
func (s *Service) persist(ctx context.Context, name string, fn func() error) {
	defer s.report(name, nil)
	for pause := time.Duration(0); ctx.Err() == nil; {
		if err := fn(); err == nil {
			pause = 0
		} else if ctx.Err() == nil && s.o.Calls.Stopping().Err() == nil {
			if pause > 0 { // one failure is usual after a leader change
				s.report(name, err)
			}
			pause = base.NextDelay(pause, retryMin, retryMax)
			_ = base.Sleep(ctx, base.SystemClock{}, pause) // the loop checks the context
		}
	}
}

// follow keeps a goroutine running for each row of the table, until it fails.
func (s *Service) follow(ctx context.Context, topic *catalog.Topic) error {
	type running struct {
		revision int64
		stop     func()
	}
	all := make(map[string]running)
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for _, r := range all {
			r.stop()
		}
	}()
	t, err := s.o.Tables.Open(ctx, topic)
	if err != nil {
		return err
	}
	for c, err := range t.Changes(ctx, storetype.KeyRange{From: []byte{0}}, table.Position{}) {
		if err != nil {
			return err
		}
		name, revision := string(c.Record.Key), int64(-1)
		if r, err := decodeRow(c.Record.Key, c.Record.Value); err == nil {
			revision = r.Revision
		}
		old, known := all[name]
		if c.Kind == table.ChangeReady {
			s.report("", nil)
		} else if c.Kind == table.ChangeProgress || c.Kind == table.ChangePut && known && old.revision == revision {
			continue
		} else if known {
			old.stop()
			delete(all, name)
		}
		if c.Kind == table.ChangePut {
			x := &runner{Service: s, table: t, name: name}
			x.row, x.next, _ = s.load(&c.Record) // without next, the runner loads the row again and reports the error
			all[name] = running{revision, start(ctx, func(ctx context.Context) { s.persist(ctx, name, func() error { return x.step(ctx) }) })}
		}
	}
	return ctx.Err()
}

// runner runs one schedule.
type runner struct {
	*Service
	table *table.Table
	name  string
	// row and next only tell when to try. Each attempt reads the row again.
	row  *row
	next timing
}

// timeAt returns the schedule's time at a reading of the clock. With CatchUp, that excludes a large step or a very long
// downtime until it is confirmed: the ticks of a wrong year would all be produced, and then be missing when that year comes.
// deferred reports the downtime, for which the clock has no alert.
func (x *runner) timeAt(wall int64) (now int64, deferred error) {
	current := x.row.current(wall)
	if current < 0 || !x.row.catchesUp(current, wall) {
		return wall, nil
	}
	// A schedule that was set after the gap has another current period.
	if before := x.o.Guard.BeforeSteps(); wall-before > stepMillisMax && x.row.current(before) == current {
		return before, nil
	}
	confirmed := x.o.Guard.Read().Confirmed
	if before := max(confirmed, x.row.Done[current].To); wall-before > downtimeMillisMax && x.row.current(confirmed) == current {
		return before, errors.New("over 180 days of ticks are due; they wait for an hour, until the clock is confirmed")
	}
	return wall, nil
}

// step waits for the next tick, or produces those that are due.
func (x *runner) step(ctx context.Context) error {
	if x.next != nil {
		wall := x.now()
		now, deferred := x.timeAt(wall)
		x.row.Key, x.row.Value, x.row.Headers = nil, nil, nil // frees their memory
		if due := x.row.due(x.next, now); due > now {
			x.report(x.name, cmp.Or(deferred, checkClock(x.row, now)))
			return base.SleepUntil(ctx, x.o.Clock, x.o.Clock.Now, time.UnixMilli(wall+min(due-now, sleepMillisMax)))
		}
		if throttled, ok := errors.AsType[*access.ThrottledError](x.o.Access.Throttled(x.steady(), x.row.Owner)); ok {
			return x.awaitQuota(ctx, throttled)
		}
	}
	ticks, missedSince, err := x.produceDue(ctx)
	if _, throttled := errors.AsType[*access.ThrottledError](err); throttled {
		return nil // the next step waits
	} else if err != nil {
		x.next = nil
		return err
	}
	x.ticks.Add(int64(len(ticks)))
	if missedSince != never {
		x.o.Logger.Warn("schedule missed ticks; produced only the latest", "schedule", x.name,
			"since", time.UnixMilli(missedSince).UTC(), "tick", time.UnixMilli(ticks[0]).UTC())
	}
	return nil
}

// awaitQuota sleeps while the owner is throttled. The jitter gives each of the owner's schedules the same chance.
func (x *runner) awaitQuota(ctx context.Context, throttled *access.ThrottledError) error {
	if now := x.now(); now+throttled.Wait.Milliseconds()-x.row.due(x.next, now) > overdueMillis {
		x.report(x.name, throttled)
	}
	return base.Sleep(ctx, x.o.Clock, min(throttled.Wait, sleepMillisMax*time.Millisecond)+rand.N(time.Second))
}

func (x *runner) produceDue(ctx context.Context) (ticks []int64, missedSince int64, err error) {
	if err := x.o.Calls.Begin(ctx); err != nil {
		return nil, never, err
	}
	defer x.o.Calls.End()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	err = x.o.Updates.Update(ctx, func(tx *update.Tx) error {
		ticks, missedSince = nil, never
		stored, ok, err := tx.GetRow(x.table, []byte(x.name), false)
		if err != nil || !ok {
			return cmp.Or(err, ErrUnknownSchedule) // follow is about to stop the runner
		}
		x.row, x.next, err = x.load(&stored)
		if err != nil {
			return err
		}
		now, _ := x.timeAt(x.now()) // step reports it
		if x.row.due(x.next, now) > now {
			return nil
		}
		topic, err := x.topicOf(x.row)
		if err != nil {
			return err
		}
		advanced := *x.row // a throttled schedule stays due
		advanced.Done = slices.Clone(advanced.Done)
		ticks, missedSince = advanced.advance(x.next, now, x.row.ticksPerBatch(topic.Config().MaxMessageBytes))
		if err := x.o.Access.Admit(x.steady(), x.row.Owner, len(ticks)*x.row.tickBytes()); err != nil {
			return err
		}
		x.row = &advanced
		return cmp.Or(produceTicks(tx, &x.row.Schedule, ticks, missedSince), tx.PutInternal(x.table, stored.Key, x.row.encode()))
	})
	return ticks, missedSince, err
}

// checkClock returns an error if a schedule waits because the clock was set back.
func checkClock(r *row, now int64) error {
	if ahead := r.ahead(now); ahead > skewMillis {
		return fmt.Errorf("the clock was set back, and the ticks up to %s are done; to repeat them, delete the schedule and set it again",
			time.UnixMilli(now+ahead).UTC().Format(time.RFC3339))
	}
	return nil
}

// report records the current failure of a schedule, or nil.
func (s *Service) report(name string, err error) {
	s.mu.Lock()
	_, failed := s.failing[name]
	delete(s.failing, name)
	if err != nil {
		s.failing[name] = err
	}
	s.mu.Unlock()
	if err != nil {
		s.faults.Begin(slog.LevelError, name, "", err, "producing the ticks of a schedule failed", "schedule", cmp.Or(name, "(all)"))
	} else if failed {
		s.faults.End(name)
	}
}

// Metrics returns the number of ticks that this node has produced, and of the schedules that fail on it now.
func (s *Service) Metrics() (ticks, failing int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ticks.Load(), int64(len(s.failing))
}

// Alerts describes the first schedules that fail on this node.
func (s *Service) Alerts() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.Sorted(maps.Keys(s.failing))
	for _, name := range names[:min(len(names), alertsMax)] {
		all = append(all, fmt.Sprintf("schedule %q produces no ticks: %v", cmp.Or(name, "(all)"), s.failing[name]))
	}
	return all
}
