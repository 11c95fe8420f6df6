package share

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
)

const (
	// sleepMillisMax limits one wait, so that a step of the wall clock delays a due record by no more.
	sleepMillisMax = 60_000
	// clockSlackMillis is how far the clock may advance while a timer is set, before it is set again.
	clockSlackMillis = 10
	// lingerTime is how long, in real time, an idle share partition keeps the records that it has decoded. A
	// member that acknowledges everything before it acquires more would otherwise read them again each time.
	lingerTime = time.Second
	// lazyTime is how long, in real time, lazy calls wait for another call.
	lazyTime = 5 * time.Millisecond
	// tieredLingerTime is added for records that would have to be downloaded again.
	tieredLingerTime = 10 * time.Minute
	// While sweepWaiters members are waiting, all are notified every sweepMillis. Those that have died do not return.
	sweepWaiters, sweepMillis = 1024, 60_000
)

// call is a request that waits for a step. Each function may be nil, and none runs after an error.
type call struct {
	apply   func(p *partition) error
	then    func(p *partition)       // runs after apply of all calls in the step
	stored  func(p *partition) error // runs once the step is durable
	instead func(p *partition) error // runs in place of a step, and unloads the state; needs alone
	early   bool                     // complete it when the step is applied; see Backend.Write
	alone   bool                     // it shares its step with no other call
	lazy    bool                     // any step serves it, and no caller waits for it

	err       error
	completed bool
	done      chan struct{} // closed by complete
}

func (c *call) complete() {
	c.completed = true
	close(c.done)
}

// partition runs one share partition. It has a goroutine while it has calls, waiting members or locks.
type partition struct {
	*Local
	ctx      context.Context // canceled when it is unloaded
	stop     context.CancelCauseFunc
	called   chan struct{} // signals a new call; never closed
	appended chan struct{} // signaled by Records; never closed

	// Guarded by Manager.mu. Each caller waits for its call, which bounds calls.
	calls   []*call
	running bool
	hasDead bool // as of the last step
	moving  bool // a goroutine moves dead letters

	// Owned by the goroutine.
	q             *queue.Queue // nil until loaded, and after a failed step
	log           logReader
	recovered     bool                     // the locks of an earlier leader or process have been dealt with
	gone          *func(queue.Member) bool // Manager.gone as of the last step
	started       *serverStart             // Manager.started as of the last step
	config        sharetype.Config
	configChanged <-chan struct{}
	waiting       map[queue.Member]func() // see Request.Notify
	due           int64                   // the Time.Wall at which to notify them
	expiry        int64                   // the Time.Steady of the next step without a call
	seen          int64                   // the Time.Steady of the last call of now
	nextLossLog   int64                   // the Time.Steady from which lost deliveries are logged again
	nextSweep     int64                   // the Time.Steady from which waiting may be emptied again
	acquired      int                     // by the last request
}

func newPartition(l *Local) *partition {
	p := &partition{Local: l, called: make(chan struct{}, 1), appended: make(chan struct{}, 1),
		log: logReader{records: l.Records, budget: l.m.readAhead}, waiting: make(map[queue.Member]func()), due: queue.Never, expiry: queue.Never}
	p.ctx, p.stop = context.WithCancelCause(context.Background())
	p.log.ctx = p.ctx
	p.configure()
	return p
}

func (p *partition) configure() {
	p.config, p.configChanged = p.m.opts.Config(p.Group)
	p.config.Topic, p.config.Streams = p.Topic, p.m.opts.HasStreams(p.Topic)
	p.log.setCommitted(p.config.ReadCommitted)
}

func (p *partition) enqueueLocked(c *call) {
	p.calls = append(p.calls, c)
	if p.running {
		base.Signal(p.called)
		return
	}
	p.running = true
	p.m.wg.Go(p.run)
}

func (p *partition) run() {
	p.m.opts.Labels.Set(goroutine.Queue)
	p.Records.Watch(p.appended)
	defer p.Records.Unwatch(p.appended)
	for {
		cause := context.Cause(p.ctx)
		if cause != nil {
			p.expiry = queue.Never
			p.notify()
		}
		p.deferLazy()
		calls, ok := p.takeCalls()
		if !ok {
			return
		}
		now := p.now()
		select {
		case <-p.configChanged:
			p.configure()
			p.notify()
		default:
		}
		if now.Wall >= p.due {
			p.due = queue.Never
			p.notify()
		}
		switch {
		case cause != nil:
			p.fail(calls, cause)
		case len(calls) > 0 && calls[0].instead != nil:
			p.fail(calls, calls[0].instead(p))
		case len(calls) > 0 || now.Steady >= p.expiry, p.hasNewsForLocks():
			p.step(calls, now)
		case len(p.waiting) > 0 || p.expiry != queue.Never:
			p.sleep()
		default:
			p.linger()
		}
	}
}

// hasNewsForLocks reports whether the Manager has learned something about members that may have locks here.
func (p *partition) hasNewsForLocks() bool {
	hasLocks := p.q != nil && p.expiry != queue.Never
	return hasLocks && (p.gone != p.m.gone.Load() || p.started != p.m.started.Load())
}

// now returns the time. A long gap since the last call means that the process was paused, a write has
// stalled, or a test's clock has leapt. Embedded members could not renew their locks then, so most of the
// gap does not count for them.
func (p *partition) now() queue.Time {
	now := p.m.now()
	if pause := now.Steady - p.seen - p.config.LockMillis/2; pause > 0 && p.q != nil {
		p.q.Extend(pause)
	}
	p.seen = now.Steady
	return now
}

// linger waits for a call, and releases the decoded records if none arrives.
func (p *partition) linger() {
	if p.staysIdle(lingerTime) && (!p.log.hasTieredRecords() || p.staysIdle(tieredLingerTime)) {
		p.log.release()
	}
}

// staysIdle waits for a call, and reports that none has arrived within d, or that the partition is closing.
func (p *partition) staysIdle(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-p.called:
		return false
	case <-timer.C:
	case <-p.ctx.Done():
	}
	return true
}

// deferLazy waits briefly while all calls are lazy and no member waits for records. A step that only settles holds
// would cost a write, and delay the next hold until that is durable.
func (p *partition) deferLazy() {
	onlyLazy := func() bool {
		p.m.mu.Lock()
		defer p.m.mu.Unlock()
		return len(p.calls) > 0 && !slices.ContainsFunc(p.calls, func(c *call) bool { return !c.lazy })
	}
	for end := time.Now().Add(lazyTime); len(p.waiting) == 0 && onlyLazy() && !p.staysIdle(time.Until(end)); {
	}
}

// takeCalls returns the calls of the next step. If ok is false, the goroutine must exit.
func (p *partition) takeCalls() (calls []*call, ok bool) {
	m := p.m
	m.mu.Lock()
	defer m.mu.Unlock()
	p.hasDead = p.q != nil && p.q.HasDead()
	if p.hasDead && !m.opts.KeepDead && !p.moving && p.ctx.Err() == nil {
		p.moving = true
		m.wg.Go(p.moveDead)
	}
	lingers := len(p.waiting) == 0 && p.log.hasRecords() && p.ctx.Err() == nil
	if len(p.calls) == 0 && p.expiry == queue.Never && !lingers {
		p.log.release()
		if len(p.waiting) == 0 {
			p.running = false
			if p.q != nil && !p.q.Exists() {
				m.forgetLocked(p)
			}
			return nil, false
		}
	}
	n := len(p.calls)
	if i := slices.IndexFunc(p.calls, func(c *call) bool { return c.alone }); i >= 0 {
		n = max(i, 1)
	}
	calls, p.calls = p.calls[:n:n], slices.Clone(p.calls[n:])
	return calls, true
}

// sleep waits for a call, or for an event that concerns the locks or the waiting members.
func (p *partition) sleep() {
	var fired <-chan time.Time
	for now := p.m.now(); fired == nil && min(p.due, p.expiry) != queue.Never; {
		millis := min(sleepMillisMax, p.expiry-now.Steady, p.due-max(now.Wall, 0))
		if p.expiry != queue.Never {
			millis = min(millis, p.config.LockMillis/2) // see now
		}
		timer := p.m.opts.Clock.NewTimer(time.Duration(millis) * time.Millisecond)
		defer timer.Stop()
		// A test's clock may have leapt between reading it and setting the timer.
		before := now
		now = p.m.now()
		if now.Steady-before.Steady <= clockSlackMillis {
			fired = timer.C()
		}
	}
	var appended <-chan struct{}
	if len(p.waiting) > 0 {
		appended = p.appended
	}
	select {
	case <-appended:
		p.notify()
	case <-p.called:
	case <-fired:
	case <-p.configChanged:
	case <-p.ctx.Done():
	}
}

func (p *partition) notify() {
	for _, fn := range p.waiting {
		fn()
	}
	clear(p.waiting)
}

func (p *partition) step(calls []*call, now queue.Time) {
	select {
	case <-p.appended: // sleep is not reached while calls keep arriving
		p.notify()
	default:
	}
	if err := p.begin(now); err != nil {
		p.fail(calls, err)
		return
	}
	cursor := p.q.Cursor()
	for _, c := range calls {
		if c.apply != nil {
			c.err = c.apply(p)
		}
	}
	p.q.EndUnclaimed()
	for _, c := range calls {
		if c.then != nil && c.err == nil {
			c.then(p)
		}
	}
	wrote, err := p.store(calls, now)
	if err != nil {
		p.fail(calls, err)
		return
	}
	for _, c := range calls {
		if c.completed {
			continue
		}
		if c.stored != nil && c.err == nil {
			c.err = c.stored(p)
		}
		c.complete()
	}
	if wrote && (p.q.CanAcquire() || !p.q.Exists()) {
		p.notify()
	}
	// A record that was due in this step and is still waiting needs a free lock, and so a write.
	p.expiry, p.due = p.q.NextExpiry(), p.q.NextDue()
	if p.due <= now.Wall {
		p.due = queue.Never
	}
	if p.q.Indexing() {
		p.expiry = now.Steady
	}
	// The member is busy with its records now, and will probably ask for as many again.
	if p.acquired > 0 && p.q.Cursor() > cursor {
		p.log.prefetch(p.q.Cursor(), p.acquired)
	}
}

// store ends a step and writes it, followed by the steps in which it continues.
func (p *partition) store(calls []*call, now queue.Time) (wrote bool, err error) {
	applied := func() {
		for _, c := range calls {
			if c.early && c.err == nil && !c.completed {
				c.complete()
			}
		}
	}
	for {
		w, report, err := p.q.End()
		if err == nil {
			err = p.Backend.Write(w, applied)
		}
		if err != nil {
			return false, err
		}
		applied() // a caller must learn of its hold even if a further step fails
		p.recovered, wrote = true, wrote || len(w.Ops) > 0
		p.report(&report, now)
		if !p.q.Continues() {
			return wrote, nil
		}
		if err := context.Cause(p.ctx); err != nil {
			return false, err
		}
		p.q.Begin(p.config.Config, now)
	}
}

// begin loads the state if necessary, and starts a step.
func (p *partition) begin(now queue.Time) (err error) {
	survive := true
	if !p.recovered {
		survive, err = p.Backend.Recover()
		if err != nil {
			return err
		}
	}
	loads := p.q == nil
	if loads {
		p.q, err = queue.Load(p.Backend, partitionLog{&p.log, p}, p.config.Config, now)
		if err != nil {
			return err
		}
	}
	p.q.Begin(p.config.Config, now)
	if loads { // the mover has stopped with its leader, or may not know its locks after a failed step
		p.q.EndLocks(func(m queue.Member) bool { return m == mover }, queue.Return)
	}
	if !survive {
		p.q.EndLocks(func(m queue.Member) bool { return m.Embedded && !strings.HasPrefix(m.ID, sharetype.DialedPrefix) }, queue.Lose)
	}
	if gone := p.m.gone.Load(); gone != nil && (loads || gone != p.gone) {
		p.gone = gone
		if !p.config.OrderByKey {
			p.q.EndLocks(*gone, queue.Lose)
		}
	}
	if start := p.m.started.Load(); start != nil && (loads || start != p.started) {
		p.started = start
		if time.Since(start.at) < base.ReclaimWindow {
			p.q.RequireReclaim(func(queue.Member) bool { return true }, start.timeout.Milliseconds())
		}
	}
	// Kafka's clients do not resend acknowledgements to a new leader. They may still be processing, so
	// with order by key their locks must run out.
	if !p.recovered && !p.config.OrderByKey {
		p.q.EndLocks(func(m queue.Member) bool { return !m.Embedded }, queue.Return)
	}
	return nil
}

// fail voids a step. The waiting members retry, which loads the state again or reports the error.
func (p *partition) fail(calls []*call, err error) {
	err = markCorrupt(err)
	if p.Records.Leaving() {
		err = storetype.ErrPartitionDropped // its keys may have vanished in the middle of the step
	}
	if len(calls) == 0 && p.ctx.Err() == nil && !p.Records.Leaving() {
		p.warn("expiring acquisition locks failed", "err", err)
	}
	for _, c := range calls {
		if !c.completed {
			c.err = err
			c.complete()
		}
	}
	p.q, p.due, p.expiry = nil, queue.Never, queue.Never
	p.notify()
}

func markCorrupt(err error) error {
	if errors.Is(err, queue.ErrCorrupt) {
		return fmt.Errorf("%w: %w", storetype.ErrCorrupt, err)
	}
	return err
}
