package worker

import (
	"time"
)

// reportInterval is the least time between two lines of a jobReport, in real time.
const reportInterval = 10 * time.Second

// jobReport logs one kind of event at a limited rate. Each line describes the first event since the previous
// line, and counts them all. It is guarded by Worker.mu.
type jobReport struct {
	message string
	attrs   []any
	count   int
	busy    bool // it has a goroutine, so that a slow logger delays no job
}

func (w *Worker) reportLocked(r *jobReport, j *Job, err string) {
	r.count++
	if r.count == 1 {
		r.attrs = []any{"group", w.group, "topic", j.source.partition.Topic.Name, "partition", j.source.partition.Number, "offset", j.offset, "attempt", j.attempt, "err", err}
	}
	if r.busy {
		return
	}
	r.busy = true
	w.wg.Go(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		for r.count > 0 {
			attrs := append(r.attrs, "count", r.count)
			r.attrs, r.count = nil, 0
			w.mu.Unlock()
			w.set.o.Logger.Warn(r.message, attrs...)
			w.pause(reportInterval)
			w.mu.Lock()
		}
		r.busy = false
	})
}
