package worker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Options configures a Set. All fields are required.
type Options struct {
	Topics   *catalog.Admin
	Registry Registry
	Queues   engine.WorkerQueues
	Configs  engine.ConfigReader
	// Leads reports whether this node leads a partition.
	Leads func(engine.Partition) bool
	// Clustered is set if a partition's leader can be out of reach, so that a lock can end without notice.
	Clustered bool
	// Updates runs the transactions that may acknowledge jobs.
	Updates  *update.Runner
	Calls    *calls.Gate
	Callouts *goroutine.Callouts
	Labels   *goroutine.Labels
	Clock    base.Clock
	Logger   *slog.Logger
	Memory   memory.Budget
	// Panicked reports a panic of a job's function.
	Panicked func(what string, recovered any, stack []byte)
	// SetHandles sets the Handle of each job from the delivery with the same index, even if it returns an error of
	// RecordOf.
	SetHandles func(jobs []Job, tp base.TopicPartition, deliveries []queue.Delivery) error
}

// Registry makes queues and their workers known where the data is.
type Registry interface {
	// AlterQueue and AttachTopic are Alter and Register of queueadmin.Admin.
	AlterQueue(ctx context.Context, group string, alter func(*queueadmin.Config)) error
	AttachTopic(ctx context.Context, group, topic string) error
	// Announce has a worker counted, and told about canceled jobs, until withdraw is called.
	Announce(ctx context.Context, group string) (withdraw func(), err error)
}

// Set holds the workers of a Log, and the state that they share. It is safe for concurrent use.
type Set struct {
	o        Options
	suspects suspectGate

	timedOut, overdue atomic.Int64 // see Metrics
	readers           atomic.Int64 // the workers with a function, which divide aheadBytesMax

	mu      sync.Mutex // locked after Worker.mu
	closed  bool
	byGroup map[string]map[*Worker]struct{}
	remote  map[string][]*func(queueapi.JobID) // by group; see AddRemote
}

// NewSet returns an empty Set, which must be closed.
func NewSet(o Options) *Set {
	return &Set{o: o, byGroup: make(map[string]map[*Worker]struct{}), remote: make(map[string][]*func(queueapi.JobID))}
}

// Start starts a worker, and creates its queue if necessary. If fn is nil, the caller takes the jobs, and ctx
// applies only to this call. Otherwise the worker calls fn for each job, with the values of ctx.
func (s *Set) Start(ctx context.Context, group string, topics []string, cfg Config, fn func(context.Context, *Job) error) (*Worker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	var followed []*catalog.Topic
	err := engine.RetryTimeouts(ctx, func() (err error) {
		followed, err = s.lookUp(ctx, topics)
		return err
	})
	if err != nil {
		return nil, err
	}
	slow := time.AfterFunc(attachStall, func() {
		s.o.Logger.Warn("starting a worker is delayed; waiting for the cluster or the group's coordinator", "group", group)
	})
	err = engine.RetryTimeouts(ctx, func() error { return s.o.Registry.AlterQueue(ctx, group, nil) })
	slow.Stop()
	if err != nil {
		return nil, err
	}
	w := newWorker(s, group, len(followed), cfg)
	if fn != nil {
		w.workCalls = workCalls{fn: fn, work: ctx, calls: make(map[*Job]struct{}), canceled: make(map[jobID]int)}
	}
	settled := make(chan error, len(followed))
	w.withdraw, err = s.o.Registry.Announce(ctx, group)
	if err != nil {
		return nil, err
	}
	if err := w.start(followed, settled); err != nil {
		w.withdraw()
		return nil, err
	}
	if err := w.awaitAttached(ctx, settled, len(followed)); err != nil {
		_ = w.Close() // it has sent no request that could fail
		return nil, err
	}
	if fn != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.startHandlersLocked()
	}
	return w, nil
}

// lookUp returns the distinct topics with the names, and creates missing ones if the Log does that.
func (s *Set) lookUp(ctx context.Context, names []string) (topics []*catalog.Topic, err error) {
	if len(names) == 0 {
		return nil, &engine.ConfigError{Property: "topics", Rule: "must name at least one topic"}
	}
	for _, name := range names {
		t, err := s.o.Topics.Lookup(ctx, name)
		if errors.Is(err, engine.ErrUnknownTopic) && s.o.Topics.AutoCreates() && !catalog.IsInternal(name) {
			t, err = s.o.Topics.ForProduce(ctx, name, topicconfig.Config{})
		}
		if err = cmp.Or(err, catalog.RejectInternal(name, "cannot be a queue")); err != nil {
			return nil, err
		}
		if !slices.Contains(topics, t) {
			topics = append(topics, t)
		}
	}
	return topics, nil
}

// Stop stops the current workers with a permanent error.
func (s *Set) Stop(cause error) {
	for _, w := range s.all() {
		w.stopWith(cause)
	}
}

func (s *Set) all() (workers []*Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, group := range s.byGroup {
		workers = slices.AppendSeq(workers, maps.Keys(group))
	}
	return workers
}

func (s *Set) add(w *Worker) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed { // a worker that started now could not return its jobs
		return engine.ErrClosed
	}
	if s.byGroup[w.group] == nil {
		s.byGroup[w.group] = make(map[*Worker]struct{})
	}
	s.byGroup[w.group][w] = struct{}{}
	if w.fn != nil {
		s.readers.Add(1)
	}
	return nil
}

func (s *Set) remove(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byGroup[w.group], w)
	if len(s.byGroup[w.group]) == 0 {
		delete(s.byGroup, w.group)
	}
	if w.fn != nil {
		s.readers.Add(-1)
	}
}

// AddRemote includes a worker of a dialed Log in Count and Drop, until remove is called. drop must not block.
func (s *Set) AddRemote(group string, drop func(queueapi.JobID)) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remote[group] = append(s.remote[group], &drop)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.remote[group] = slices.DeleteFunc(s.remote[group], func(f *func(queueapi.JobID)) bool { return f == &drop })
		if len(s.remote[group]) == 0 {
			delete(s.remote, group)
		}
	}
}

// Count returns the number of a group's workers that are not closed yet.
func (s *Set) Count(group string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.byGroup[group]) + len(s.remote[group])
}

// Drop makes a group's workers give up a job that was canceled: they do not start it, and cancel its call.
func (s *Set) Drop(group string, id queueapi.JobID) {
	s.mu.Lock()
	workers := slices.Collect(maps.Keys(s.byGroup[group]))
	for _, drop := range s.remote[group] {
		(*drop)(id)
	}
	s.mu.Unlock()
	for _, w := range workers {
		w.drop(id)
	}
}

// Metrics returns the number of attempts that have timed out, and of the calls that are overdue now.
func (s *Set) Metrics() (timedOut, overdue int64) { return s.timedOut.Load(), s.overdue.Load() }

// Close rejects new workers, and closes the others. It closes them concurrently, because each may wait for its
// jobs and for other nodes.
func (s *Set) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	workers := s.all()
	errs := make([]error, len(workers))
	var all sync.WaitGroup
	for i, w := range workers {
		all.Go(func() { errs[i] = w.Close() })
	}
	all.Wait()
	return errors.Join(errs...)
}
