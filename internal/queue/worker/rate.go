package worker

import (
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	rateMax = 1e9
	// tokenWaitMax limits one wait for a token, which keeps it within the range of a Duration.
	tokenWaitMax = time.Minute
)

// Rate limits the jobs that a worker acquires.
type Rate struct {
	PerSecond float64
	Burst     int
}

// tokenBucket implements a Rate. A job costs its token when it arrives, because a request may find none. It is guarded by
// Worker.mu.
type tokenBucket struct {
	Rate
	tokens  float64
	at      time.Time // of the last refill
	waiting bool      // a goroutine waits for the next token
}

// spend refills the bucket, and takes n tokens.
func (b *tokenBucket) spend(now time.Time, n int) {
	b.tokens = min(float64(b.Burst), b.tokens+max(0, now.Sub(b.at).Seconds())*b.PerSecond) - float64(n)
	b.at = now
}

// allowanceLocked returns the number of tokens that no request has been granted. If there is none, the worker schedules
// again at the next token.
func (w *Worker) allowanceLocked() int {
	b := w.tokens
	b.spend(w.now(), 0)
	free := b.tokens - float64(w.granted)
	if free < 1 && w.granted < b.Burst && !b.waiting && w.stopped.Err() == nil { // a request that ends schedules too
		b.waiting = true
		seconds := min((1-free)/b.PerSecond, tokenWaitMax.Seconds())
		due := b.at.Add(time.Duration(seconds*float64(time.Second)) + time.Microsecond)
		w.wg.Go(func() {
			_ = base.SleepUntil(w.stopped, w.set.o.Clock, w.now, due) // a stopped worker schedules nothing
			w.mu.Lock()
			defer w.mu.Unlock()
			b.waiting = false
			w.scheduleLocked()
		})
	}
	return int(min(free, rateMax))
}
