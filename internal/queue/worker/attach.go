package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// These durations are in real time.
const (
	// probeInterval is how long a worker waits for its coordinator before it asks the partitions directly.
	probeInterval = time.Second
	// probeTimeout limits the wait for one partition's response.
	probeTimeout = 4 * time.Second
	// attachStall is the time without progress after which the remaining partitions count as unavailable. It
	// covers an election.
	attachStall = 10 * time.Second
	// attachTimeout limits one attempt. It exceeds the coordinator's own wait for the leaders, after which the
	// coordinator stores its progress.
	attachTimeout = 30 * time.Second
)

// attachment is the work of creating a queue's state in partitions of one topic, and their sources.
type attachment struct {
	w     *Worker
	topic *catalog.Topic
	rank  int
	// pending are the partitions without a source. They are owned by probe while it runs.
	pending []*catalog.Partition
	// settled, unless it is nil, receives one result: nil once the partitions are attached or count as
	// unavailable, or the first error.
	settled chan<- error
	warned  bool
}

// followTopic attaches a topic's partitions until the worker stops, and stops it if the topic is deleted.
// settled is for the partitions that exist now.
func (w *Worker) followTopic(t *catalog.Topic, rank int, settled chan<- error) {
	w.set.o.Labels.Set(goroutine.Queue)
	for known := 0; ; settled = nil {
		changed := t.Changed()
		if t.Deleted() {
			w.stopWith(t.Err())
			return
		}
		if added := t.Partitions()[known:]; len(added) > 0 {
			known += len(added)
			w.wg.Go((&attachment{w: w, topic: t, rank: rank, pending: slices.Clone(added), settled: settled}).run)
		}
		select {
		case <-changed:
		case <-w.stopped.Done():
			return
		}
	}
}

// run retries until all partitions have a source, or the worker stops.
func (a *attachment) run() {
	w := a.w
	for {
		before := len(a.pending)
		err := a.attempt()
		switch {
		case w.stopped.Err() != nil:
			return
		case IsPermanent(err):
			w.stopWith(err)
			return
		case err == nil:
			a.settle(nil)
			return
		case len(a.pending) < before, errors.Is(err, context.DeadlineExceeded):
			// Many partitions can take several attempts. probe reports a lack of progress.
		default:
			a.warn(err)
			a.settle(err)
		}
		_ = base.Sleep(w.stopped, base.SystemClock{}, exchangeRetry) // the next attempt fails if the worker has stopped
	}
}

// attempt has the coordinator create the state, which blocks for as long as one partition is unavailable.
func (a *attachment) attempt() error {
	w := a.w
	ctx, cancel := context.WithTimeout(w.stopped, attachTimeout)
	var probing sync.WaitGroup
	probing.Go(func() { a.probe(ctx) })
	err := w.set.o.Registry.AttachTopic(ctx, w.group, a.topic.Name)
	cancel()
	probing.Wait()
	for err == nil && len(a.pending) > 0 {
		if err = a.addSource(a.pending[0]); err == nil {
			a.pending = a.pending[1:]
		}
	}
	return err
}

// probe adds the sources of the partitions in which the coordinator has already created the state, until ctx
// is done. Any earlier request for records would create the state itself, without regard to the queue's Start.
func (a *attachment) probe(ctx context.Context) {
	progress, delay := time.Now(), probeInterval
	if !slices.ContainsFunc(a.pending, func(p *catalog.Partition) bool { return !a.w.set.o.Leads(p.At) }) { // they are available, and at most slow
		delay = attachStall
	}
	for ; base.Sleep(ctx, base.SystemClock{}, delay) == nil; delay = probeInterval {
		errs := make([]error, len(a.pending))
		queueadmin.InParallel(len(errs), func(i int) {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			_, errs[i] = queueadmin.DescribeShare(ctx, a.w.set.o.Queues, a.pending[i], a.w.group)
			if errs[i] == nil {
				errs[i] = a.addSource(a.pending[i])
			}
		})
		var left []*catalog.Partition
		var last error
		for i, p := range a.pending {
			if errs[i] == nil {
				progress = time.Now()
			} else if left = append(left, p); !queueadmin.IsGone(errs[i]) {
				last = errs[i]
			}
		}
		a.pending = left
		if len(left) == 0 {
			return
		} else if ctx.Err() == nil && time.Since(progress) >= attachStall {
			a.warn(cmp.Or(last, coordinator.ErrNotAvailable))
			a.settle(nil)
		}
	}
}

func (a *attachment) addSource(p *catalog.Partition) error {
	w := a.w
	leader, err := w.set.o.Queues.Share(p.At, w.group)
	if err != nil {
		return queueadmin.ShareError(p, w.group, err)
	}
	s := &source{w: w, partition: p, leader: leader, rank: a.rank}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sources = append(w.sources, s)
	s.wakeLocked()
	return nil
}

func (a *attachment) warn(err error) {
	if !a.warned {
		a.warned = true
		a.w.set.o.Logger.Warn("adding partitions to a worker failed; retrying", "group", a.w.group, "topic", a.topic.Name,
			"partitions", len(a.pending), "err", err)
	}
}

func (a *attachment) settle(err error) {
	if a.settled != nil {
		a.settled <- err
		a.settled = nil
	}
}

// awaitAttached waits for the results of the topics' first attachments. Work waits only briefly, which keeps the
// order of Config.Priority while all partitions are available.
func (w *Worker) awaitAttached(ctx context.Context, settled <-chan error, topics int) error {
	var waited <-chan time.Time
	if w.fn != nil {
		waited = time.After(probeInterval)
	}
	for range topics {
		select {
		case err := <-settled:
			if err != nil {
				return err
			}
		case <-waited:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-w.stopped.Done():
			return context.Cause(w.stopped)
		}
	}
	return nil
}
