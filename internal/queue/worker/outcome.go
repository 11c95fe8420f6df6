package worker

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

var (
	errRetry    = errors.New("leat: job will be retried")
	errSnoozed  = errors.New("leat: job snoozed")
	errRejected = errors.New("leat: job rejected")
)

// outcomeError is an outcome other than the default retry. It is also found when it is wrapped.
type outcomeError struct {
	ack   queue.AckType
	delay time.Duration
	error
}

func (e *outcomeError) Unwrap() error { return e.error }

// RetryAfter returns an outcome that counts the attempt, and retries the job after d. err may be nil.
func RetryAfter(d time.Duration, err error) error {
	return &outcomeError{queue.ReleaseAfter, d, cmp.Or(err, errRetry)}
}

// Snooze returns an outcome that delivers the job again after d, without counting the attempt.
func Snooze(d time.Duration) error { return &outcomeError{queue.Return, d, errSnoozed} }

// Reject returns an outcome that makes the job a dead letter. err may be nil.
func Reject(err error) error { return &outcomeError{queue.Reject, 0, cmp.Or(err, errRejected)} }

// PanicOutcome returns the outcome of a function that panicked with v.
func PanicOutcome(v any) error { return fmt.Errorf("panic: %v", v) }

// AckOf converts an outcome to an acknowledgement without offsets.
func AckOf(outcome error) queue.Ack {
	if outcome == nil {
		return queue.Ack{Type: queue.Accept}
	}
	a := queue.Ack{Type: queue.Release}
	if special := (*outcomeError)(nil); errors.As(outcome, &special) {
		a.Type, a.DelayMillis = special.ack, special.delay.Milliseconds()
		if special.delay == topicconfig.Forever {
			a.DelayMillis = queue.Never
		} else if special.delay%time.Millisecond > 0 {
			a.DelayMillis++
		}
	}
	if a.Type != queue.Return {
		a.Error = fmt.Sprint(outcome) // survives a nil pointer in the interface
	}
	return a
}
