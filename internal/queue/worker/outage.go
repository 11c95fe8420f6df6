package worker

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
)

const (
	// The delay of jobs that an outage has failed doubles between these limits, like that of Process.
	outageDelayMin, outageDelayMax = time.Second, 30 * time.Second
	// outageOverAfter is how long no delayed job must fail again for the delay to start over. Meanwhile other workers may
	// be getting the jobs.
	outageOverAfter = 5 * time.Minute
)

// outageBackoff is the backoff of attempts that do not count, and so never raise the backoff of the queue. An outage
// fails all jobs that need the unavailable part, so the jobs of a worker share one delay.
type outageBackoff struct {
	delay time.Duration
	until time.Time // the end of the delay for the first job that got it
}

// next returns the delay of a job that has failed at now.
func (b *outageBackoff) next(now time.Time) time.Duration {
	if now.Sub(b.until) > outageOverAfter {
		b.delay = 0
	}
	if !now.Before(b.until) { // the jobs that fail together double it once
		b.delay = base.NextDelay(b.delay, outageDelayMin, outageDelayMax)
		b.until = now.Add(b.delay)
	}
	return b.delay
}

// excuseLocked reports a failure that is due to an outage, and returns an outcome that costs no attempt. The job waits
// for at least delayMin.
func (w *Worker) excuseLocked(j *Job, failure queue.Ack, delayMin time.Duration) queue.Ack {
	w.reportLocked(&w.failures, j, failure.Error)
	delay := max(delayMin, w.outage.next(w.now()))
	return queue.Ack{Type: queue.Return, DelayMillis: delay.Milliseconds()}
}
