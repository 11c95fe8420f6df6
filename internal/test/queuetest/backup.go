package queuetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/leatlog/leat"
)

// progress is what clients know about a job.
type progress struct{ produced, finished bool }

// BeginBackup must be called before a backup begins. The returned function runs the remaining jobs in the
// restored backup, whose clock must not lag behind those of the source. It checks that no job that was finished before the
// backup runs again, that no job produced before it is lost, and that none is finished twice. The other
// calls may continue meanwhile.
func (w *Workload) BeginBackup() (check func(ctx context.Context, restored *leat.Log) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var before []progress // by ID
	for _, j := range w.jobs {
		before = append(before, progress{j.produced == confirmed, slices.ContainsFunc(j.deliveries, func(d *delivery) bool {
			return d.result == confirmed && (d.outcome == j.success || d.outcome == reject)
		})})
	}
	return func(ctx context.Context, l *leat.Log) error {
		ran := make(map[int]bool) // guarded by w.mu
		return drain(ctx, l, func(ctx context.Context) error {
			return l.Work(ctx, Group, []string{jobsTopic}, func(_ context.Context, j *leat.Job) error {
				id, err := strconv.Atoi(string(j.Value))
				w.mu.Lock()
				defer w.mu.Unlock()
				ran[id] = true
				return err
			})
		}, func(left remains) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			var errs []error
			for id, was := range before {
				if problem := w.jobs[id].checkRestored(was, ran[id], len(left.effects[id])+len(left.dead[id])); problem != "" {
					errs = append(errs, fmt.Errorf("%s: %v", problem, w.jobs[id]))
				}
			}
			return errors.Join(errs[:min(len(errs), violationsMax)]...)
		})
	}
}

// checkRestored describes how a backup contradicts the job's history, or returns "". ran reports whether the
// restored queue has delivered the job, and ends counts its effects and dead letters there.
func (j *job) checkRestored(before progress, ran bool, ends int) string {
	accepted := slices.ContainsFunc(j.deliveries, func(d *delivery) bool { return d.outcome == accept })
	switch {
	case ran && j.produced == failed:
		return "delivered although its transaction failed"
	case ran && (before.finished || ends > 0):
		return "delivered again after it was finished"
	case ends > 1:
		return "finished twice"
	case before.produced && !ran && ends == 0 && !accepted:
		return "lost"
	}
	return ""
}
