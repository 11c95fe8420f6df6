package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/update"
)

// Job is a record that a worker has acquired from a queue. Its key, value and headers stay valid
// indefinitely, and must not be modified. Pass the pointer on, not a copy of the Job.
type Job struct {
	Record
	// Attempt is the number of this delivery, starting at 1.
	Attempt int
	// LastError is the start of the error of an earlier attempt, at most 256 bytes, or "".
	LastError string

	self   *Job // differs in a copy
	source *workerSource
	lock   int64

	// Guarded by Worker.mu.
	done  bool
	slot  int       // index in Worker.running, plus 1; 0 until it is taken
	since time.Time // when it was acquired, and then when it was taken
	// expires is the earliest time at which its lock may end, if Worker.lease is set.
	expires  time.Time
	timedOut bool
	suspect  *suspect // nil unless it holds the Log's suspectGate

	// The state of its call by Work, guarded by Worker.mu.
	cancel     context.CancelCauseFunc
	cause      error // why its context was canceled, or nil
	canceledAt time.Time
	overdue    bool
}

func (j *Job) id() jobID { return jobID{j.source, j.Offset} }

// worker returns the job's worker, or nil if the job does not come from one.
func (j *Job) worker() *Worker {
	if j == nil || j.self != j {
		return nil
	}
	return j.source.w
}

func (j *Job) ack(t queue.AckType) queue.Ack {
	return queue.Ack{First: j.Offset, Last: j.Offset, Lock: j.lock, Type: t}
}

// NotBefore returns a header that delays a record: no queue delivers it before t, by the clock of the
// partition's leader. The delay may have any length; a time beyond the range of Unix milliseconds means never.
// A delayed record uses no memory, and blocks neither other records nor retention. Consumers and consumer
// groups ignore the header.
//
// Kafka producers can set it too: the key is leat-not-before, and the value is Unix milliseconds as a
// decimal integer. Any other value makes the record a dead letter, unless the queue has no dead letter topic
// and so ignores the header.
func NotBefore(t time.Time) Header {
	ms := base.UnixMillis(t)
	if ms < queue.Never && t.Nanosecond()%int(time.Millisecond) > 0 {
		ms++
	}
	return Header{Key: queue.NotBeforeHeader, Value: strconv.AppendInt(nil, ms, 10)}
}

// RetryAfter returns an outcome that retries a job after d instead of the queue's backoff. The attempt
// counts, so after the last one the job becomes a dead letter. The result wraps err, which may be nil.
// d may be [Forever], as for [Snooze].
func RetryAfter(d time.Duration, err error) error {
	return &outcomeError{queue.ReleaseAfter, d, cmp.Or(err, errRetry)}
}

// Snooze returns an outcome that delivers a job again after d, without counting the attempt.
//
// With [Forever], the job stays delayed until [Partition.DeleteRecords] or [Log.DeleteQueue] removes it,
// and with [QueueConfig.OrderByKey] it blocks its key that long. Any other negative d means no delay.
func Snooze(d time.Duration) error { return &outcomeError{queue.Return, d, errSnoozed} }

// Reject returns an outcome that makes a job a dead letter without further attempts. The result wraps
// err, which may be nil. For the outcomes of [Log.Process], see [WithRetry].
func Reject(err error) error { return &outcomeError{queue.Reject, 0, cmp.Or(err, errRejected)} }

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

// ackOf converts an outcome to an acknowledgement without offsets.
func ackOf(outcome error) queue.Ack {
	if outcome == nil {
		return queue.Ack{Type: queue.Accept}
	}
	a := queue.Ack{Type: queue.Release}
	if special := (*outcomeError)(nil); errors.As(outcome, &special) {
		a.Type, a.DelayMillis = special.ack, special.delay.Milliseconds()
		if special.delay == Forever {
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

// Ack adds the acknowledgement of jobs to the transaction: they are finished if and only if it commits.
// The rows and records that a transaction writes for a job are therefore stored exactly once, even
// across crashes and timeouts. After the commit, [Log.Work] ignores the result of the job's function.
//
// If a worker no longer holds one of the jobs, the transaction stores nothing, even if its function ignores
// the error of Ack, and [Log.Update] or [Log.Process] returns [ErrLockLost]. The same goes for a
// [*ConfigError] if a job is not from a worker of this Log. Process commits such a transaction at once,
// instead of batching it with later ones.
func (tx *Tx) Ack(jobs ...*Job) error {
	return tx.inner.Ack(len(jobs), func(i int) update.Job { return (*txJob)(jobs[i]) })
}

func lockLost(j *Job) error {
	return fmt.Errorf("%w: topic %q partition %d offset %d", ErrLockLost, j.Topic, j.Partition, j.Offset)
}

// txJob is a Job as transactions see it.
type txJob Job

var _ update.Job = (*txJob)(nil)

func (t *txJob) CheckHeld(r *update.Runner) error {
	j := (*Job)(t)
	if w := j.worker(); w == nil || w.log.updates != r {
		return &ConfigError{Property: "jobs", Rule: "must come from a worker of the same Log as the transaction"}
	} else if !w.holds(j) {
		return lockLost(j)
	}
	return nil
}

func (t *txJob) AppendAck(all []engine.Acks) []engine.Acks {
	j := (*Job)(t)
	s := j.source
	i := slices.IndexFunc(all, func(a engine.Acks) bool { return a.In == s.partition.entry.At && a.Member == s.w.member })
	if i < 0 {
		i, all = len(all), append(all, engine.Acks{In: s.partition.entry.At, Group: s.w.group, Member: s.w.member})
	}
	all[i].List = append(all[i].List, j.ack(queue.Accept))
	return all
}

func (t *txJob) Committed() {
	w := t.source.w
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forgetLocked((*Job)(t))
}
