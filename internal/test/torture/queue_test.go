package torture

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
)

// openQueue creates the queues, and starts a producer, a share consumer and concurrent redrives. Each node runs its own workers.
func (r *torture) openQueue() {
	r.eventually("the queue is created", r.queue.Create)
	r.eventually("the operated queue is created", r.queue.CreateOperated)
	for seed := range uint64(2) {
		r.roam(50+seed, 400, func(l *leat.Log, _ *rand.Rand) {
			if !r.quiet.Load() {
				_ = r.queue.Operate(r.ctx, l) // the workload records the results
			}
		})
	}
	r.roam(16, 100, func(l *leat.Log, rng *rand.Rand) {
		if !r.quiet.Load() {
			_ = r.queue.Produce(r.ctx, l, 1+rng.IntN(8)) // the workload records the result
		}
	})
	for seed := range uint64(2) {
		r.roam(17+seed, 300, func(l *leat.Log, _ *rand.Rand) { _ = r.queue.Redrive(r.ctx, l) }) // the topics show the result
	}
	r.clients.Go(func() {
		for r.pause(100 * time.Millisecond) {
			_ = r.queue.Consume(r.ctx, kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.MetadataMinAge(100*time.Millisecond)) // recorded
		}
	})
}

// work runs one worker after another on each incarnation of a node.
func (r *torture) work(id int, rng *rand.Rand) {
	r.onNode(id, func(l *leat.Log) {
		run := r.queue.Work
		if rng.IntN(2) == 0 {
			run = r.queue.Take
		}
		_ = run(r.ctx, l, func() {}) // the workload records the results
	})
}

// closeQueue runs the remaining jobs and checks the queue's history.
func (r *torture) closeQueue() {
	if r.has("clock") { // a retry that was scheduled by a clock an hour ahead is due in an hour
		r.queue.DistrustClocks()
		r.steppedPast = time.Now().Add(30 * time.Minute)
		for _, id := range r.nodes {
			r.clock(id).ahead.Store(3600)
		}
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), moveWithin)
	defer cancel()
	report, err := r.queue.Finish(ctx, r.c.Node(r.randomNode()))
	r.t.Logf("queue: %+v", report)
	if err != nil {
		r.t.Errorf("queue: %v", err)
	} else if report.Confirmed == 0 || report.Effects == 0 || report.Dead == 0 || report.ShareConsumed == 0 || report.Redriven == 0 {
		r.t.Error("the run shows nothing about the queue")
	}
	canceled, err := r.queue.FinishOperated(ctx, r.c.Node(r.randomNode()))
	if r.t.Logf("canceled jobs: %d", canceled); err != nil {
		r.t.Errorf("operated queue: %v", err)
	}
}
