package queuetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

const (
	// Group is the workload's queue.
	Group = "workers"

	jobsTopic    = "jobs"
	effectsTable = "effects"
	deadTopic    = "dlq." + Group

	maxAttempts  = 4
	retryDelay   = 100 * time.Millisecond
	lockDuration = 2 * time.Second
	jobTimeout   = 3 * time.Second
	// lifetimeMax limits how long a worker runs, and a slow job.
	lifetimeMax = 5 * time.Second
	callTimeout = 5 * time.Second
)

// Workload produces and runs jobs, and records their history. It is safe for concurrent use.
type Workload struct {
	killed func(*leat.Log) bool

	mu       sync.Mutex
	rand     *rand.Rand
	now      moment
	jobs     []*job // by ID
	rejects  int    // the jobs of rejectsTopic so far
	shared   int    // the deliveries to share consumers
	draining bool   // see Finish
	foreign  error  // about a record that the workload did not produce
	operated
}

// New returns a Workload. killed reports whether a Log has lost power; its results are then ignored.
func New(seed uint64, killed func(*leat.Log) bool) *Workload {
	return &Workload{killed: func(l *leat.Log) bool { return l != nil && killed(l) }, rand: rand.New(rand.NewPCG(seed, 30))}
}

// Create creates the topics and the queues. It may be repeated after an error.
func (w *Workload) Create(ctx context.Context, l *leat.Log) error {
	for name, cfg := range map[string]leat.TopicConfig{
		jobsTopic:     {Partitions: 3, Retention: time.Millisecond}, // only the queue keeps the records
		effectsTable:  {Partitions: 2, CleanupPolicy: leat.Compact, Table: true},
		rejectsTopic:  {Partitions: 1},
		acceptedTopic: {Partitions: 1},
	} {
		if _, err := l.CreateTopic(ctx, name, cfg); err != nil && !errors.Is(err, leat.ErrTopicExists) {
			return err
		}
	}
	return errors.Join(createQueue(ctx, l, Group, jobsTopic), createQueue(ctx, l, rejectsGroup, rejectsTopic))
}

func createQueue(ctx context.Context, l *leat.Log, group, topic string) error {
	if err := l.AlterQueue(ctx, group, func(c *leat.QueueConfig) {
		c.OrderByKey, c.MaxAttempts, c.Backoff, c.LockDuration = true, maxAttempts, 10*time.Millisecond, lockDuration
	}); err != nil {
		return err
	}
	worker, err := l.NewWorker(ctx, group, []string{topic})
	if err != nil {
		return err
	}
	return worker.Close()
}

// DistrustClocks suspends the checks of delays until trust is called, because a node's clock is wrong.
func (w *Workload) DistrustClocks() (trust func()) {
	next := func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.now.era++
	}
	next()
	return next
}

func (w *Workload) nowLocked() moment {
	w.now.tick++
	w.now.wall = time.Now().Round(0)
	return w.now
}

func (w *Workload) oneIn(n int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rand.IntN(n) == 0
}

// Produce produces n jobs, in a transaction or without, and sometimes applies retention to their topic.
func (w *Workload) Produce(ctx context.Context, l *leat.Log, n int) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	topic, err := l.Topic(ctx, jobsTopic)
	if err != nil {
		return err
	}
	p, err := l.NewProducer(leat.WithDeliveryTimeout(callTimeout))
	if err != nil {
		return err
	}
	jobs, records := w.newJobs(n)
	inUpdate := w.oneIn(3)
	if inUpdate {
		err = l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(records...) })
	} else {
		_, err = p.ProduceSync(ctx, records...)
	}
	res := w.resultOf(l, err, inUpdate)
	w.mu.Lock()
	for _, j := range jobs {
		j.produced = res
	}
	w.mu.Unlock()
	if err = errors.Join(err, p.Close()); err == nil && w.oneIn(20) {
		_, err = topic.ApplyRetention(ctx)
	}
	return err
}

func (w *Workload) newJobs(n int) (jobs []*job, records []leat.Record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for range n {
		j := &job{id: len(w.jobs), success: []outcome{accept, commit}[w.rand.IntN(2)], created: w.nowLocked(), produced: unknown}
		r := leat.Record{Topic: jobsTopic, Value: []byte(strconv.Itoa(j.id))}
		if w.rand.IntN(4) > 0 {
			j.key = fmt.Sprint(j.id/64, "-", w.rand.IntN(8)) // keys change, so a stuck one does not stop the workload
			r.Key = []byte(j.key)
		}
		if w.rand.IntN(5) == 0 {
			j.delay = time.Duration(1+w.rand.IntN(1500)) * time.Millisecond
			r.Headers = []leat.Header{leat.NotBefore(j.created.wall.Add(j.delay))}
		}
		w.jobs, jobs, records = append(w.jobs, j), append(jobs, j), append(records, r)
	}
	return jobs, records
}

// resultOf classifies the error of a write. Only Update reports that a write has certainly failed.
func (w *Workload) resultOf(l *leat.Log, err error, ofUpdate bool) result {
	switch {
	case w.killed(l):
		return unknown
	case err == nil:
		return confirmed
	case ofUpdate && !errors.Is(err, leat.ErrOutcomeUnknown):
		return failed
	}
	return unknown
}
