package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/maintenance"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

const (
	// requestsMax bounds the ids that a node remembers. A forgotten id starts another run.
	requestsMax = 4096
	// The bounds of the backoff after a failed run.
	retryMin, retryMax = time.Minute, time.Hour
	// hangMax is how long the disk may hang before callers stop waiting for a run.
	hangMax = time.Minute
)

// Options configures a Service. All fields are required.
type Options struct {
	Catalog     *catalog.Catalog
	Calls       *calls.Gate
	Store       *store.Store
	Engine      engine.Maintenance
	Maintenance *maintenance.Manager
	Queues      maintenance.Queues
	Policy      maintenance.Policy
	Positions   Positions
	// AwaitAggregates is aggregate.Await.
	AwaitAggregates func(ctx context.Context, report progress.Reporter, patience time.Duration) error
	// FoldsStreams is aggregate.FoldsStreams.
	FoldsStreams func(ctx context.Context, rows *catalog.Topic) (bool, error)
	// CompleteDeletions is stream.CompleteDeletions.
	CompleteDeletions func(ctx context.Context, p *catalog.Partition) (found bool, err error)
	// CancelEvents is jobadmin.Admin.CancelEvents.
	CancelEvents func(ctx context.Context, group string, p *catalog.Partition, stream []byte, beforeVersion int64) error
	Clock        base.Clock
	Logger       *slog.Logger
	Labels       *goroutine.Labels
}

// Service runs the erasures of one node. It is safe for concurrent use.
type Service struct {
	o Options
	// Runs and Errors count the runs that have succeeded and failed.
	Runs, Errors atomic.Int64
	schedule     schedule // owned by work

	mu       sync.Mutex // never held during I/O
	requests map[string]*run
	next     *run // requested, and not yet begun
	working  bool // work is running
	again    bool // and must look for due topics once more
	failure  error
}

// New returns a Service that does nothing until Poll or Check.
func New(o Options) *Service { return &Service{o: o, requests: make(map[string]*run)} }

// Poll returns the status of the erasure with an id. If the id is new, it starts a run, which covers everything that was
// deleted before the call.
func (s *Service) Poll(ctx context.Context, id string) (eraseapi.Status, error) {
	if err := s.o.Calls.Begin(ctx); err != nil {
		return eraseapi.Status{}, err
	}
	defer s.o.Calls.End()
	status, mark := s.request(id, "")
	if status.State == eraseapi.Running && s.o.Store.WritesStalled() >= hangMax {
		status.State, status.Reason = eraseapi.Failed, fmt.Sprintf("no write to the disk has completed for %v", hangMax)
	} else if status.State == eraseapi.Erased {
		now, err := detach.Get(ctx, s.o.Calls.Offload, s, s.o.Store.ReplicaMark)
		if err != nil {
			return eraseapi.Status{}, engine.MapError(err)
		}
		if now != mark { // the sender of the new data may not have erased it yet
			status, _ = s.request(id, mark)
		}
	}
	return status, nil
}

// request returns the status and the mark of an id's run. It replaces a run that has the outdated mark.
func (s *Service) request(id, outdated string) (_ eraseapi.Status, mark string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.requests[id]
	if r == nil || outdated != "" && r.mark == outdated {
		if len(s.requests) >= requestsMax {
			maps.DeleteFunc(s.requests, func(_ string, r *run) bool { return r.status.State != eraseapi.Running })
		}
		if s.next == nil {
			s.next = s.newRun()
		}
		r = s.next
		if len(s.requests) < requestsMax {
			s.requests[id] = r
		}
		s.startLocked()
	}
	return r.status, r.mark
}

// Check starts the runs that are due. It does not block.
func (s *Service) Check() {
	if s.o.Calls.Begin(s.o.Calls.Context()) != nil {
		return // the Log is closing
	}
	defer s.o.Calls.End()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startLocked()
}

func (s *Service) startLocked() {
	s.again = true
	if !s.working {
		s.working = true
		s.o.Calls.Continue(s.work)
	}
}

// Alerts reports the failure of the last run.
func (s *Service) Alerts() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		return nil
	}
	return []string{fmt.Sprintf("erasure is incomplete, and will be repeated: %v", s.failure)}
}

// work runs the requested and the due erasures, until there are none.
func (s *Service) work() {
	s.o.Labels.Set(goroutine.Compaction)
	for ctx := s.o.Calls.Stopping(); ; {
		s.mu.Lock()
		r := s.next
		s.working = s.again && ctx.Err() == nil
		working := s.working
		s.next, s.again = nil, false
		s.mu.Unlock()
		if !working {
			return
		}
		requested, began := r != nil, s.o.Clock.Now()
		if !requested {
			r = s.newRun()
		}
		ran, err := s.erase(ctx, r, requested)
		if ctx.Err() != nil || errors.Is(err, engine.ErrClosed) {
			continue // the next Open repeats the run
		}
		s.finish(r, ran, err, s.o.Clock.Now().Sub(began))
		s.o.Maintenance.Report(maintenance.Erasure, true) // a failure has its own alert
	}
}

// erase executes r if it is requested or due.
func (s *Service) erase(ctx context.Context, r *run, requested bool) (ran bool, err error) {
	plan, err := s.schedule.plan(&s.o, requested)
	if plan == nil {
		return false, err
	}
	r.topics, r.partitions, r.asked = plan.topics, plan.partitions, s.schedule.Ends
	if r.scheduled() && len(r.asked) > 0 {
		plan.due = nil // the run only completes an interrupted one, so its topics stay due
	}
	err = engine.MapError(r.run(ctx))
	if r.scheduled() && ctx.Err() == nil {
		clear(r.asked) // after a failure, the next run covers the later deletions too
	}
	return true, cmp.Or(err, s.schedule.ended(&s.o, plan, err == nil))
}

func (s *Service) finish(r *run, ran bool, err error, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	postponed := strings.Join(slices.Sorted(maps.Keys(r.postponed)), "\n")
	r.status = eraseapi.Status{State: eraseapi.Erased, Reason: postponed, Tombstones: slices.Clip(r.tombstones)}
	switch {
	case err != nil:
		r.status.State, r.status.Reason, r.status.Err = eraseapi.Failed, err.Error(), err
		s.failure = err
		s.Errors.Add(1)
		s.o.Logger.Warn("erasure failed", "err", err)
	case ran:
		s.failure = nil
		s.Runs.Add(1)
		s.o.Logger.Info("deleted records erased", "topics", len(r.topics), "took", took)
	}
}
