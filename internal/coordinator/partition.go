package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/pprof"
	"strconv"
	"sync"
	"time"
)

// partition coordinates the groups in one partition of __consumer_offsets. Only its goroutine
// accesses the state and writes the log, so requests run serially. Requests that queue up during an
// append share the next append.
type partition struct {
	c      *Coordinator
	number int32

	ops chan *op // request queue
	// ready is closed once the state is loaded, and done when the goroutine exits.
	ready, done chan struct{}
	cancel      context.CancelFunc

	mu  sync.Mutex
	err error // first reason for stopping; returned to requests after done

	// Owned by the goroutine:

	log       Log
	state     *state
	changed   <-chan struct{} // closed at the next topic change
	nextCheck time.Time       // time of the next offset expiry check
}

// op is one request to a partition.
type op struct {
	ctx context.Context
	// run handles the request and emits records. Variables that it captures may be read once done
	// is closed.
	run func(*tx)
	// transactional marks a commit with a Producer or a Beside value; see partition.transact.
	transactional bool
	// done is closed by the partition's goroutine once run has returned and its records are
	// durable, or once err is set.
	done  chan struct{}
	err   error
	wrote bool // run emitted records
}

// maxResubmits limits how often a request is resubmitted after another request's append failed.
const maxResubmits = 3

// submit runs decide on the partition's goroutine. It returns decide's result once the records it
// emitted, and all state it observed, are durable.
func submit[T any](ctx context.Context, c *Coordinator, number int32, decide func(*tx) (T, error)) (T, error) {
	return submitOp(ctx, c, number, false, decide)
}

func submitOp[T any](ctx context.Context, c *Coordinator, number int32, transactional bool, decide func(*tx) (T, error)) (T, error) {
	var zero, value T
	var refused error
	for again := maxResubmits; ; again-- {
		o := &op{ctx: ctx, done: make(chan struct{}), run: func(t *tx) { value, refused = decide(t) }, transactional: transactional}
		p, err := c.partition(number)
		if err != nil {
			return zero, err
		}
		ran, err := p.do(o)
		switch {
		case !ran && again > 0 && p.failedAfterLoad(err):
			continue // another request's append failed; reload the partition
		case err != nil:
			return zero, err
		case refused != nil:
			return zero, refused
		}
		return value, nil
	}
}

// submitRead is like submit for a read-only request that must not return stale state.
func submitRead[T any](ctx context.Context, c *Coordinator, number int32, read func(*tx) (T, error)) (T, error) {
	return submitConfirmed(ctx, c, number, read, func(T) bool { return true })
}

// submitConfirmed is like submit, but confirms that this node is still the coordinator before
// returning a rejection or a result for which matters is true. A deposed coordinator may not know
// that it was replaced, and a request that writes nothing would not find out from the log.
func submitConfirmed[T any](ctx context.Context, c *Coordinator, number int32, decide func(*tx) (T, error), matters func(T) bool) (T, error) {
	var log Log
	value, err := submit(ctx, c, number, func(t *tx) (T, error) {
		log = t.partition.log
		return decide(t)
	})
	if err != nil && (ctx.Err() != nil || errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrNotCoordinator)) {
		return value, err // decide may still be running, or there is no result to confirm
	}
	if log != nil && (err != nil || matters(value)) {
		if err := log.Confirm(ctx); err != nil {
			var zero T
			return zero, err
		}
	}
	return value, err
}

// do enqueues the request and waits for it. If it returns ctx's error, the request may still take
// effect. ran is false if the request has changed nothing and never will.
func (p *partition) do(o *op) (ran bool, err error) {
	if err := o.ctx.Err(); err != nil {
		return false, err
	}
	select {
	case p.ops <- o:
	case <-p.done:
		return false, p.reason()
	case <-o.ctx.Done():
		return false, o.ctx.Err()
	}
	select {
	case <-o.done:
		return o.err == nil || o.wrote, o.err
	case <-p.done:
		select {
		case <-o.done: // completed in the final round
			return o.err == nil || o.wrote, o.err
		default:
			return false, p.reason()
		}
	case <-o.ctx.Done():
		return true, o.ctx.Err()
	}
}

// stop tells the goroutine to exit. Later requests fail with reason.
func (p *partition) stop(reason error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = reason
	}
	p.mu.Unlock()
	p.cancel()
}

func (p *partition) reason() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// failedAfterLoad reports whether err means that the partition failed after it was loaded, rather
// than being unloaded or closed. If so, it waits until the partition can be reloaded.
func (p *partition) failedAfterLoad(err error) bool {
	if !errors.Is(err, ErrNotAvailable) {
		return false
	}
	select {
	case <-p.ready:
		<-p.done // the goroutine exits after the failed append
		return true
	default:
		return false
	}
}

// run is the partition's goroutine.
func (p *partition) run(ctx context.Context) {
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx,
		pprof.Labels("leat", "group-coordinator", "partition", strconv.Itoa(int(p.number)))))
	err := p.load(ctx)
	if err == nil {
		close(p.ready)
		err = p.loop(ctx)
	}
	p.stop(err)
	p.c.remove(p) // only after the last append, so that no successor runs concurrently, and before done
	close(p.done)
	p.c.watchers.fireAll(func(group string) bool { return p.c.PartitionFor(group) == p.number })
}

// load builds the state from the log.
func (p *partition) load(ctx context.Context) error {
	c := p.c
	begin := c.opts.steady()
	log, err := c.opts.Logs(ctx, p.number)
	if err != nil {
		return p.failed("opening", err)
	}
	p.log, p.state = log, newState()
	p.state.since = c.since(p.number, log)
	records, skipped := 0, 0
	err = log.Replay(ctx, func(e Entry) error {
		records++
		known, err := p.state.replay(e)
		if !known {
			skipped++
		}
		return err
	})
	if err != nil {
		return p.failed("replaying", err)
	}
	now := c.opts.steady()
	p.state.loaded(now, &c.opts)
	p.nextCheck = now.Add(c.opts.OffsetsRetentionCheckInterval)
	c.opts.Logger.Info("loaded groups", "partition", p.number, "groups", len(p.state.groups),
		"records", records, "skipped", skipped, "took", now.Sub(begin))
	return nil
}

// failed wraps a log error for returning to requests.
func (p *partition) failed(doing string, err error) error {
	if errors.Is(err, ErrNotCoordinator) {
		return err
	}
	return fmt.Errorf("%w: %s partition %d of __consumer_offsets: %w", ErrNotAvailable, doing, p.number, err)
}

// loop serves requests until the partition is stopped or its log fails.
func (p *partition) loop(ctx context.Context) error {
	timer := p.c.opts.Clock.NewTimer(0) // fire immediately: topics may have changed while the partition was not loaded
	defer timer.Stop()
	for {
		var first *op
		select {
		case <-ctx.Done():
			return ctx.Err() // stop has set the reason
		case first = <-p.ops:
		case <-timer.C():
		case <-p.changed:
		}
		if err := p.round(ctx, first); err != nil {
			if ctx.Err() == nil {
				p.c.opts.Logger.Error("group partition failed; reloading on the next request",
					"partition", p.number, "err", err)
			}
			return err
		}
		next := p.nextCheck
		if t := p.state.timers; len(t) > 0 && t[0].due().Before(next) {
			next = t[0].due()
		}
		if at, any := p.state.alarms.next(); any && at.Before(next) {
			next = at
		}
		timer.Reset(max(0, next.Sub(p.c.opts.steady())))
	}
}

// round runs maintenance and the queued requests, starting with first, makes their records durable
// in one append, and sends the responses. An error means that the state no longer matches the log.
func (p *partition) round(ctx context.Context, first *op) error {
	t := p.begin()
	p.maintain(t)

	var ops, transactional []*op
	for o := first; o != nil; {
		if err := o.ctx.Err(); err != nil {
			o.err = err
			close(o.done)
		} else if o.transactional {
			transactional = append(transactional, o)
		} else {
			before := len(t.records)
			o.run(t)
			o.wrote = len(t.records) > before
			ops = append(ops, o)
		}
		if o = nil; t.bytes <= t.opts.MaxBatchBytes && len(ops)+len(transactional) < maxQueuedRequests {
			select {
			case o = <-p.ops:
			default:
			}
		}
	}

	var err error
	if len(t.records) > 0 {
		err = p.appended(ctx, p.log.Append(ctx, t.records))
	}
	for _, o := range ops {
		o.err = err
		close(o.done)
	}
	if err != nil {
		return err
	}
	for _, give := range t.responses {
		give()
	}
	p.notifyWatchers()
	return p.transact(ctx, transactional)
}

func (p *partition) begin() *tx {
	return &tx{state: p.state, partition: p, opts: &p.c.opts, now: p.c.opts.steady(), date: p.c.opts.Clock.Now()}
}

// appended converts an append's error to the error that requests return.
func (p *partition) appended(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return p.reason() // unloaded or closed meanwhile
	}
	if err != nil {
		return p.failed("appending to", err)
	}
	return nil
}

// maintain handles expired timeouts, topic changes and offset retention.
func (p *partition) maintain(t *tx) {
	t.expireMembers(func(g *group, m *member) {
		why := "session expired"
		if m.sessionEnds.After(t.now) {
			why = "did not revoke partitions within the rebalance timeout"
			if m.usesClassic() {
				why = "did not rejoin or sync within the rebalance timeout"
			}
		}
		t.opts.Logger.Warn("member removed", slog.String("group", g.id), slog.String("member", m.id),
			slog.String("instance", m.meta.instanceID), slog.Any("epoch", m.current.epoch), slog.String("why", why))
	})
	t.fireAlarms()
	more := false
	dirty := p.changed == nil
	select {
	case <-p.changed:
		dirty = true
	default:
	}
	if dirty {
		// Get the channel before reading the topics, so that no change is missed.
		p.changed = t.opts.Topics.Changed()
		for _, id := range sortedKeys(t.groups) {
			more = t.refresh(t.groups[id]) || more
		}
		if more {
			p.changed = nil // check the topics again in the next round
		}
		more = t.expireDeleted() || more
	}
	if !t.now.Before(p.nextCheck) {
		more = t.expireOffsets() || more
		p.nextCheck = t.now.Add(t.opts.OffsetsRetentionCheckInterval)
	}
	if more {
		p.nextCheck = t.now
	}
}

// notifyWatchers signals the in-process members affected by the changes that are now durable.
func (p *partition) notifyWatchers() {
	for _, name := range p.state.gone {
		p.c.watchers.fire(name)
	}
	p.state.gone = p.state.gone[:0]
	for id := range p.state.touched {
		if g := p.state.groups[id]; g != nil {
			for _, m := range g.members {
				if g.awaited || !m.notified && g.hasUpdate(m) {
					m.notified = true
					p.c.watchers.fire(memberName{id, m.id})
				}
			}
			g.awaited = false
		}
	}
	clear(p.state.touched)
}
