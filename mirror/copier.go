package mirror

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/ratelimit"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// transactionTime is how long a transaction takes on further rounds.
const transactionTime = time.Second

// copier is the goroutine of an active mirror that copies records.
//
// It repeats one step: fill a round from the fetched chunks, send it, wait for all acknowledgements, and commit. A
// partition that fails stops, while the others continue. A later survey resumes it from its checkpoint.
type copier struct {
	*run
	// finish is for work in flight, and outlasts stopping by up to stopTimeout.
	stopping, finish context.Context

	routes   map[string]*route // by source topic
	cursors  []*cursor
	failing  map[any]int // the number of cursors with each logged fault
	fetcher  fetcher
	queue    []*chunk  // of one response
	producer *producer // nil while no cursor is running
	round    round
	window   window
	limiter  *ratelimit.Limiter

	extension         extension
	surveyed          time.Time
	checkInterval     checkInterval
	surveyAt, pruneAt time.Time
	recheckAt         time.Time
	recheckDials      int64   // of the target's admin client, when all running cursors were last verified
	jitter            float64 // the fraction by which backoffs are shorter, so that the mirrors of one outage do not return together
}

func newCopier(r *run, stopping, finish context.Context) *copier {
	c := &copier{run: r, stopping: stopping, finish: finish, routes: make(map[string]*route), failing: make(map[any]int), jitter: rand.Float64() / 4,
		window: newWindow(r.cfg.BytesPerSecond), limiter: ratelimit.New(r.cfg.BytesPerSecond, ratelimit.Options{CatchUp: time.Second})}
	c.fetcher = fetcher{source: r.source, window: c.window, buffer: recordbatch.NewDecompressor(batchBytesMax),
		inFlight: make(map[int32]bool), sessions: make(map[int32]*session), results: make(chan *fetch)}
	for _, name := range r.tracker.names {
		c.routes[name] = new(route)
	}
	return c
}

// copy copies until the mirror stops. A signal on reshaped starts a survey.
func (c *copier) copy(reshaped <-chan struct{}) {
	var err error
	c.fetcher.client, err = c.source.newClient()
	if err != nil {
		c.tracker.report(targetFault, err)
		return
	}
	ctx, cancel := context.WithCancel(c.stopping)
	defer c.fetcher.running.Wait()
	defer cancel()
	defer c.fetcher.client.Close()
	defer c.disconnect()
	survey := time.NewTimer(0)
	defer survey.Stop()
	for ctx.Err() == nil {
		if !time.Now().Before(c.surveyAt) {
			c.survey(ctx)
		}
		select {
		case <-c.tracker.retry:
			c.endRests(c.cursors)
		default:
		}
		results, wait := c.fetcher.results, time.Until(c.surveyAt)
		c.fetcher.start(ctx, c.cursors)
		if c.head() != nil {
			throttled := c.producer.throttledAfter(time.Now()) // must not count against a transaction
			if throttled == 0 {
				c.step(ctx)
				continue
			}
			results, wait = nil, min(wait, throttled)
		}
		survey.Reset(wait)
		select {
		case <-c.tracker.retry:
			c.endRests(c.cursors)
		case result := <-results:
			c.queue = c.fetcher.finish(result)
		case <-reshaped:
			c.surveyAt = time.Time{}
		case <-survey.C:
		case <-ctx.Done():
		}
	}
}

// head returns the first chunk of the queue that is not void, or nil.
func (c *copier) head() *chunk {
	for len(c.queue) > 0 && c.queue[0].isVoid() {
		c.pop()
	}
	if len(c.queue) == 0 {
		return nil
	}
	return c.queue[0]
}

func (c *copier) pop() { c.queue[0], c.queue = nil, c.queue[1:] }

// poll is head, but takes a response that has arrived if the queue is empty.
func (c *copier) poll(ctx context.Context) *chunk {
	if c.head() == nil {
		select {
		case result := <-c.fetcher.results:
			c.queue = c.fetcher.finish(result)
			c.fetcher.start(ctx, c.cursors)
		default:
		}
	}
	return c.head()
}

// step copies one round, or with exactly-once the rounds of one transaction, and commits.
func (c *copier) step(ctx context.Context) {
	c.verifyQueue(ctx)
	c.raiseBounds(ctx)
	if c.head() == nil {
		return
	}
	r, done := &c.round, newProgress()
	defer r.reset()
	var err error // of the producer as a whole
	for began := time.Now(); ; {
		c.fill(ctx, done)
		if r.bytes > 0 && !c.limiter.Wait(int64(r.bytes), ctx.Done()) {
			return // with a limit, a transaction has one round
		}
		if r.sent > 0 {
			done.began = cmp.Or(done.began, time.Now())
			err = c.send()
		}
		done.add(r, c.wall)
		if err != nil || len(done.failures) > 0 || !c.cfg.ExactlyOnce || c.cfg.BytesPerSecond > 0 || r.last ||
			time.Since(began) >= transactionTime || c.producer.throttledAfter(time.Now()) > 0 || ctx.Err() != nil || c.poll(ctx) == nil {
			break
		}
	}
	c.settle(done, err)
	for cur, f := range done.failures {
		c.blame(cur, f)
	}
	if r.halted != nil && r.halted.running {
		c.fail(r.halted, r.haltErr)
	}
	c.commit(c.finish)
	if len(done.counts) > 0 {
		c.surveyBy(c.surveyed.Add(c.surveyInterval(false)))
	}
}

// commit saves the states in the source group, and fails the cursors whose states it may lack.
func (c *copier) commit(ctx context.Context) {
	for tp, err := range c.save(ctx) {
		if cur := c.cursor(tp); cur != nil && cur.running {
			c.fail(cur, err)
		}
	}
}

// send sends the round, and waits for its results.
func (c *copier) send() error {
	began := time.Now()
	err := c.producer.send(c.finish, &c.round, func(err error) { c.tracker.report(targetFault, err) })
	throttled := c.producer.throttledAfter(began)
	c.window.throttled = c.window.throttled || throttled > 0
	c.window.observe(c.round.wireBytes(), max(time.Since(began), throttled))
	return err
}

// settle makes the progress of a step final, as far as the target has it. sendErr means that the producer is unusable.
func (c *copier) settle(done *progress, sendErr error) {
	err, keep := sendErr, true
	if c.cfg.ExactlyOnce {
		if err == nil {
			err = c.producer.end(c.finish, len(done.failures) == 0, done.cursors())
		}
		keep = err == nil && len(done.failures) == 0
		if !done.began.IsZero() && c.timeTransaction(done, !keep) {
			for _, f := range done.failures {
				err = cmp.Or(err, f.err)
			}
			err = fmt.Errorf("transaction timed out: %w", err)
		}
	}
	for cur, counts := range done.counts {
		counts.end(cur)
	}
	if keep {
		c.verifyTargets(c.finish, done)
	}
	for cur, counts := range done.counts {
		if keep && cur.running {
			c.advance(cur, counts, done.failures[cur] == nil)
			continue
		}
		if c.cfg.ExactlyOnce { // the transaction may have committed
			c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.unsettled = counts })
		}
		cur.rewind()
	}
	if err == nil && len(done.failures) > 0 {
		err = c.producer.check(c.finish)
	}
	if err != nil {
		c.failProducer(fmt.Errorf("target: %w", err))
	}
}

// advance makes what a cursor has sent its state. complete means that none of its records failed.
func (c *copier) advance(cur *cursor, counts *tally, complete bool) {
	cur.state.Checkpoint = cur.ahead
	cur.backlog.bytes, cur.backlog.unfinished = cur.backlog.bytes+cur.backlog.unfinished, 0
	c.count(cur, &cur.state, counts)
	c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state, p.unsettled = cur.state, nil })
	if complete {
		c.clearFault(cur)
	}
}

// count adds a step that the target has to a cursor's next state, and to the totals.
func (c *copier) count(cur *cursor, s *mirrorstate.State, counts *tally) {
	if counts.Records > 0 {
		s.Copied = counts.ended
	}
	if cur.originals != nil {
		if counts.span.End > 0 { // an outage can separate the copy from this call
			counts.span.Earlier = time.Since(counts.agedAt).Milliseconds()
		}
		s.Copies = cur.originals.add(counts.span)
	}
	c.tracker.update(func() {
		totals := &c.tracker.totals
		totals.Records, totals.Bytes, totals.Skipped = totals.Records+counts.Records, totals.Bytes+counts.Bytes, totals.Skipped+counts.Skipped
	})
}

// cursor returns the cursor of a partition, or nil.
func (c *copier) cursor(tp base.TopicPartition) *cursor {
	if all := c.routes[tp.Topic].cursors; int(tp.Partition) < len(all) {
		return all[tp.Partition]
	}
	return nil
}
