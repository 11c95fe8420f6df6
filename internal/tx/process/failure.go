package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// failingRecord is the last record of a partition that has failed.
type failingRecord struct {
	offset   base.Offset
	attempts int                // failures that count toward MaxAttempts
	outages  int                // failures that do not
	cancel   context.CancelFunc // stops waiting for the end of the backoff
}

// outageBackoff is the backoff of a record that failed because the Log was unavailable.
var outageBackoff = queue.Config{BackoffMillis: 1000, BackoffMaxMillis: 30_000}

// fail handles the error of a call that is alone in its chunk, and empties the chunk. It returns
// storetype.ErrRowChanged if the record must be rerun, and any other error if Process must end.
func (p *Call) fail(ctx context.Context, h heldRecord, failed bool, err error) error {
	p.rows = p.buf.Claim()
	return p.noteConflict(p.chunk, p.applyFailurePolicy(ctx, h, failed, err))
}

func (p *Call) applyFailurePolicy(ctx context.Context, h heldRecord, failed bool, err error) error {
	policy := &p.policy
	// own is nil if the function has only passed on an error of Process itself, such as that of an earlier commit.
	own, _ := err.(*ProcessError)
	if own == nil && errors.Is(err, member.ErrSessionExpired) {
		return cmp.Or(p.drop(nil), p.postponeForOutage(h, err))
	}
	failure := p.tx.State().Failure
	both := errors.Join(err, failure) // the function may not have wrapped the error of a Tx method
	permanent := worker.IsPermanent(both)
	// ErrClosed normally ends Process. If this Log is still open, the function has got it from a closed Producer or
	// from another Log, and it is a failure like any other.
	if errors.Is(both, engine.ErrClosed) && p.env.Member.Calls.Stopping().Err() == nil {
		permanent = worker.IsPermanent(failure)
	}
	// The policy does not apply, so the error ends Process. But the function may have failed only because it read
	// outdated rows. In that case the record runs again instead.
	if own == nil || !policy.enabled() || permanent || errors.Is(both, storetype.ErrRowChanged) {
		if err = p.env.Updates.UnlessChanged(ctx, p.buf, failed, err); errors.Is(err, storetype.ErrRowChanged) {
			return cmp.Or(p.drop(nil), err)
		}
		return p.drop(p.unlessStreamLost(err))
	}
	if ctx.Err() != nil { // the record's next owner applies the policy
		return p.drop(ctx.Err())
	}
	// The Log has failed, not the record. If such attempts counted, an outage would move good records to the dead
	// letter topic.
	if p.env.Updates.IsOutage(err) || failure != nil && !p.isInvalidWrite(failure) {
		return cmp.Or(p.drop(nil), p.postponeForOutage(h, cmp.Or(failure, own.Err)))
	}

	// A function that has read outdated rows, or rows that a crash can still lose, might succeed with the right ones.
	// The attempt therefore counts only once its reads are validated and durable.
	unconfirmed := cmp.Or(p.env.Updates.UnlessChanged(ctx, p.buf, false, nil), ctx.Err())
	if errors.Is(unconfirmed, storetype.ErrRowChanged) {
		return cmp.Or(p.drop(nil), unconfirmed)
	}
	unconfirmed = p.drop(cmp.Or(unconfirmed, engine.MapError(p.buf.EndReads(true))))
	if unconfirmed != nil {
		return p.postponeOrEnd(ctx, h, unconfirmed)
	}
	return p.countAttempt(ctx, h, own)
}

// isInvalidWrite reports whether the error of a Tx method is due to its arguments.
func (p *Call) isInvalidWrite(err error) bool {
	return produce.IsTooLarge(err) || slices.ContainsFunc([]error{produce.ErrInvalidRecord, engine.ErrInvalidName, engine.ErrInvalidConfig, engine.ErrUnknownTopic, engine.ErrUnknownPartition},
		func(target error) bool { return errors.Is(err, target) })
}

// countAttempt retries a record, dead-letters it, or returns its error.
func (p *Call) countAttempt(ctx context.Context, h heldRecord, failure *ProcessError) error {
	policy, f, outcome := &p.policy, p.failingRecord(h), worker.AckOf(failure.Err)
	if outcome.Type == queue.Return {
		return p.postpone(h, outcome.DelayMillis)
	}
	if panicked, ok := failure.Err.(*goroutine.PanicError); ok {
		p.env.Panicked("Process", panicked.Value, panicked.Stack)
		outcome = worker.AckOf(worker.PanicOutcome(panicked.Value))
	}
	p.env.Counters.FailedAttempts.Add(1)
	f.attempts++
	if f.attempts < policy.MaxAttempts && outcome.Type != queue.Reject {
		if outcome.Type == queue.Release {
			backoff := queue.Config{BackoffMillis: policy.Backoff.Milliseconds(), BackoffMaxMillis: policy.BackoffMax.Milliseconds()}
			outcome.DelayMillis = backoff.Backoff(h.Offset, f.attempts)
		}
		p.warn("processing a record failed; retrying", h, "attempt", f.attempts, "err", outcome.Error)
		return p.postpone(h, outcome.DelayMillis)
	}
	if !policy.DeadLetters {
		return failure
	}
	return p.deadLetter(ctx, h, &queue.Delivery{Count: f.attempts, LastError: queue.TruncateError(outcome.Error)})
}

// deadLetter commits a record's dead letter together with its offset.
func (p *Call) deadLetter(ctx context.Context, h heldRecord, d *queue.Delivery) error {
	// Earlier records may still be committing in the stream. If this offset were committed first and their commit
	// failed, they would be skipped.
	if err := p.stream.Settle(); err != nil {
		return p.unlessLost(err)
	}
	topic, group := p.policy.DeadLetterTopic, p.member.Group()
	add := func(withCopy bool) error {
		p.reset()
		letter := deadletter.New(topic, group, h.Record, d, withCopy)
		return p.buf.Add(ctx, &letter)
	}
	err := p.env.DeadLetters.EnsureTopic(ctx, group, topic)
	whole := true
	if err == nil {
		// A large record may not fit in the dead letter topic, and no retry would change that. The dead letter is then
		// written without its copy of the record.
		if err = add(true); produce.IsTooLarge(err) {
			whole, err = false, add(false)
		}
	}
	if err != nil {
		return p.postponeOrEnd(ctx, h, p.drop(fmt.Errorf("writing its dead letter to topic %q: %w", topic, err)))
	}
	h.jobs = nil
	p.held = append(p.held, h)
	if err := p.drop(p.store(p.chunk)); err != nil {
		return p.unlessLost(err)
	}
	p.env.Counters.DeadLetters.Add(1)
	p.warn("processing a record failed; moved to the dead letter topic", h, "attempts", d.Count, "err", d.LastError)
	if !whole {
		p.warn(deadletter.TooLargeMessage, h)
	}
	return nil
}

// checkDeadLetterTopic returns an error if the dead letter topic does not exist and will not be created.
func (p *Call) checkDeadLetterTopic(ctx context.Context) error {
	name := p.policy.DeadLetterTopic
	if name == "" || name == queueadmin.DefaultDeadLetterTopic(p.member.Group()) || p.env.Topics.AutoCreates() {
		return nil
	}
	if _, err := p.env.Topics.Lookup(ctx, name); err != nil {
		return fmt.Errorf("WithDeadLetters: %w", err)
	}
	return nil
}

// postponeOrEnd handles an error that prevents Process from finishing a failed record. The dead letter
// topic may be unknown because another node has only just created it.
func (p *Call) postponeOrEnd(ctx context.Context, h heldRecord, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case !worker.IsPermanent(err) && (p.env.Updates.IsOutage(err) || errors.Is(err, engine.ErrUnknownTopic)):
		return p.postponeForOutage(h, err)
	}
	return newProcessError(&h.Record, err)
}

// postponeForOutage redelivers a record later, without counting an attempt.
func (p *Call) postponeForOutage(h heldRecord, err error) error {
	f := p.failingRecord(h)
	f.outages++
	p.warn("processing a record was interrupted; retrying", h, "err", err)
	return p.postpone(h, outageBackoff.Backoff(h.Offset, f.outages))
}

// postpone rewinds a record's partition to the record, and pauses it for the given time. Process keeps
// polling meanwhile. Later records of the partition that await a rerun are now beyond the member's
// position, so redo and single skip them.
func (p *Call) postpone(h heldRecord, millis int64) error {
	tp := h.of.Name()
	if err := cmp.Or(p.member.Consumer().Pause(tp), p.member.Consumer().Seek(tp, h.Offset)); errors.Is(err, consume.ErrNotAssigned) {
		p.abandoned[h.of.Name()] = h.of // the member is lost, or the topic was deleted
		return nil
	} else if err != nil || millis > topicconfig.MillisMax { // never, or too long for a Duration
		return err
	}
	ctx, cancel := context.WithCancel(p.stopping)
	p.failingRecord(h).cancel = cancel
	p.backoffs.Go(func() {
		defer cancel()
		if base.Sleep(ctx, p.env.Member.Clock, time.Duration(millis)*time.Millisecond) == nil {
			_ = p.member.Consumer().Resume(tp) // fails only if the member no longer reads the partition
		}
	})
	return nil
}

// failingRecord returns the state of a record that has failed.
func (p *Call) failingRecord(h heldRecord) *failingRecord {
	f := p.failing[h.of.Name()]
	if f == nil || f.offset != h.Offset {
		f = &failingRecord{offset: h.Offset, cancel: func() {}}
		p.failing[h.of.Name()] = f
	}
	return f
}

// forgetFailures discards the attempts and backoffs of partitions that the member gives up.
func (p *Call) forgetFailures(tps []base.TopicPartition) {
	for _, tp := range tps {
		if f := p.failing[tp]; f != nil {
			f.cancel()
			delete(p.failing, tp)
		}
	}
}

func (p *Call) warn(message string, h heldRecord, attrs ...any) {
	p.env.Member.Logger.Warn(message, append([]any{"group", p.member.Group(), "topic", h.Topic, "partition", h.Partition, "offset", h.Offset}, attrs...)...)
}

// ProcessError mirrors leat.ProcessError.
type ProcessError struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	Err       error
}

func newProcessError(r *engine.Record, err error) error {
	return &ProcessError{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Err: err}
}

func (e *ProcessError) Error() string {
	return fmt.Sprintf("leat: processing topic %q partition %d offset %d: %v", e.Topic, e.Partition, e.Offset, e.Err)
}

func (e *ProcessError) Unwrap() error { return e.Err }

// As makes errors.As find the public type.
func (e *ProcessError) As(target any) bool { return base.AsPublic(e, target) }
