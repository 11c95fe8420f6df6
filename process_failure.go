package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/deadletter"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/member"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queueconfig"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/internal/worker"
)

// failingRecord is the last record of a partition that has failed.
type failingRecord struct {
	offset   Offset
	attempts int                // failures that count toward MaxAttempts
	outages  int                // failures that do not
	cancel   context.CancelFunc // stops waiting for the end of the backoff
}

// outageBackoff is the backoff of a record that failed because the Log was unavailable.
var outageBackoff = queue.Config{BackoffMillis: 1000, BackoffMaxMillis: 30_000}

// fail handles the error of a call that is alone in its round, and empties the round. It returns
// store.ErrRowChanged if the record must be rerun, and any other error if Process must end.
func (p *processing) fail(ctx context.Context, h heldRecord, failed bool, err error) error {
	p.rows = p.do.Claim()
	return p.noteConflict(p.round, p.applyFailurePolicy(ctx, h, failed, err))
}

func (p *processing) applyFailurePolicy(ctx context.Context, h heldRecord, failed bool, err error) error {
	policy := &p.member.cfg.failures
	own, _ := err.(*ProcessError)
	if own == nil && errors.Is(err, member.ErrSessionExpired) {
		return cmp.Or(p.drop(nil), p.postponeForOutage(h, err))
	}
	failure := p.tx.State().Failure
	both := errors.Join(err, failure) // the function may not have wrapped the error of a Tx method
	permanent := worker.IsPermanent(both)
	if errors.Is(both, ErrClosed) && p.log.calls.Stopping().Err() == nil { // from a closed Producer or another Log
		permanent = worker.IsPermanent(failure)
	}
	if own == nil || !policy.enabled() || permanent || errors.Is(both, store.ErrRowChanged) {
		if err = p.log.updates.UnlessChanged(ctx, p.do, failed, err); errors.Is(err, store.ErrRowChanged) {
			return cmp.Or(p.drop(nil), err)
		}
		return p.drop(p.unlessStepsLost(err))
	}
	if ctx.Err() != nil { // the record's next owner applies the policy
		return p.drop(ctx.Err())
	}
	if isOutage(err) || failure != nil && !isInvalidWrite(failure) {
		return cmp.Or(p.drop(nil), p.postponeForOutage(h, cmp.Or(failure, own.Err)))
	}

	// The attempt counts only if the rows that it read were current and are durable.
	unconfirmed := cmp.Or(p.log.updates.UnlessChanged(ctx, p.do, false, nil), ctx.Err())
	if errors.Is(unconfirmed, store.ErrRowChanged) {
		return cmp.Or(p.drop(nil), unconfirmed)
	}
	if unconfirmed = p.drop(cmp.Or(unconfirmed, p.log.mapError(p.do.EndReads(true)))); unconfirmed != nil {
		return p.postponeOrEnd(ctx, h, unconfirmed)
	}
	return p.countAttempt(ctx, h, own)
}

// isOutage reports whether err means that the Log is unavailable for now.
func isOutage(err error) bool {
	var leader *LeaderError
	return errors.As(err, &leader) || errors.Is(err, ErrNotEnoughReplicas) || errors.Is(err, ErrDiskFull) ||
		errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrGroupNotAvailable)
}

// isInvalidWrite reports whether the error of a Tx method is due to its arguments.
func isInvalidWrite(err error) bool {
	return isTooLarge(err) || slices.ContainsFunc([]error{ErrInvalidRecord, ErrInvalidName, ErrInvalidConfig, ErrUnknownTopic, ErrUnknownPartition},
		func(target error) bool { return errors.Is(err, target) })
}

// countAttempt retries a record, dead-letters it, or returns its error.
func (p *processing) countAttempt(ctx context.Context, h heldRecord, failure *ProcessError) error {
	policy, f, outcome := &p.member.cfg.failures, p.failingRecord(h), worker.AckOf(failure.Err)
	if outcome.Type == queue.Return {
		return p.postpone(h, outcome.DelayMillis)
	}
	if panicked, ok := failure.Err.(*goroutine.PanicError); ok {
		p.log.callbackPanicked("Process", panicked.Value, panicked.Stack)
		outcome = worker.AckOf(worker.PanicOutcome(panicked.Value))
	}
	p.log.groups.failedAttempts.Add(1)
	if f.attempts++; f.attempts < policy.MaxAttempts && outcome.Type != queue.Reject {
		if outcome.Type == queue.Release {
			backoff := queue.Config{BackoffMillis: policy.Backoff.Milliseconds(), BackoffMaxMillis: policy.BackoffMax.Milliseconds()}
			outcome.DelayMillis = backoff.Backoff(h.Offset, f.attempts)
		}
		p.warn("processing a record failed; retrying", h, "attempt", f.attempts, "err", outcome.Error)
		return p.postpone(h, outcome.DelayMillis)
	}
	if !policy.deadLetters {
		return failure
	}
	return p.deadLetter(ctx, h, &queue.Delivery{Count: f.attempts, LastError: queue.TruncateError(outcome.Error)})
}

// deadLetter commits a record's dead letter together with its offset.
func (p *processing) deadLetter(ctx context.Context, h heldRecord, d *queue.Delivery) error {
	if err := p.steps.Settle(); err != nil { // the offset must not pass their records
		return p.unlessLost(err)
	}
	topic, group := p.member.cfg.failures.deadLetterTopic, p.member.Group()
	add := func(withCopy bool) error {
		p.reset()
		letter := deadletter.New(topic, group, produce.Record(h.Record), d, withCopy)
		return public(p.do.Add(ctx, &letter))
	}
	err := p.log.deadLetters.EnsureTopic(ctx, group, topic)
	whole := true
	if err == nil {
		if err = add(true); isTooLarge(err) {
			whole, err = false, add(false)
		}
	}
	if err != nil {
		return p.postponeOrEnd(ctx, h, p.drop(fmt.Errorf("writing its dead letter to topic %q: %w", topic, err)))
	}
	h.jobs = nil
	p.held = append(p.held, h)
	if err := p.drop(p.store(p.round)); err != nil {
		return p.unlessLost(err)
	}
	p.log.groups.deadLetters.Add(1)
	p.warn("processing a record failed; moved to the dead letter topic", h, "attempts", d.Count, "err", d.LastError)
	if !whole {
		p.warn(deadletter.TooLargeMessage, h)
	}
	return nil
}

// checkDeadLetterTopic returns an error if the dead letter topic does not exist and will not be created.
func (p *processing) checkDeadLetterTopic(ctx context.Context) error {
	name := p.member.cfg.failures.deadLetterTopic
	if name == "" || name == queueconfig.DefaultDeadLetterTopic(p.member.Group()) || p.log.cfg.AutoCreateTopics {
		return nil
	}
	if _, err := p.log.Topic(ctx, name); err != nil {
		return fmt.Errorf("WithDeadLetters: %w", err)
	}
	return nil
}

// postponeOrEnd handles an error that prevents Process from finishing a failed record. The dead letter
// topic may be unknown because another node has only just created it.
func (p *processing) postponeOrEnd(ctx context.Context, h heldRecord, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case !worker.IsPermanent(err) && (isOutage(err) || errors.Is(err, ErrUnknownTopic)):
		return p.postponeForOutage(h, err)
	}
	return newProcessError(&h.Record, err)
}

// postponeForOutage redelivers a record later, without counting an attempt.
func (p *processing) postponeForOutage(h heldRecord, err error) error {
	f := p.failingRecord(h)
	f.outages++
	p.warn("processing a record was interrupted; retrying", h, "err", err)
	return p.postpone(h, outageBackoff.Backoff(h.Offset, f.outages))
}

// postpone rewinds a record's partition to the record, and pauses it for the given time. Process keeps
// polling meanwhile. Later records of the partition that await a rerun are now beyond the member's
// position, so redo and single skip them.
func (p *processing) postpone(h heldRecord, millis int64) error {
	tp := TopicPartition(h.of.Name())
	if err := cmp.Or(p.member.Pause(tp), p.member.Seek(tp, h.Offset)); errors.Is(err, ErrNotAssigned) {
		p.abandoned[h.of.Name()] = h.of // the member is lost, or the topic was deleted
		return nil
	} else if err != nil || millis > topicconfig.MillisMax { // never, or too long for a Duration
		return err
	}
	ctx, cancel := context.WithCancel(p.stopping)
	p.failingRecord(h).cancel = cancel
	p.backoffs.Go(func() {
		defer cancel()
		if base.Sleep(ctx, p.log.cfg.Clock, time.Duration(millis)*time.Millisecond) == nil {
			_ = p.member.Resume(tp) // fails only if the member no longer reads the partition
		}
	})
	return nil
}

// failingRecord returns the state of a record that has failed.
func (p *processing) failingRecord(h heldRecord) *failingRecord {
	f := p.failing[TopicPartition(h.of.Name())]
	if f == nil || f.offset != h.Offset {
		f = &failingRecord{offset: h.Offset, cancel: func() {}}
		p.failing[TopicPartition(h.of.Name())] = f
	}
	return f
}

// forgetFailures discards the attempts and backoffs of partitions that the member gives up.
func (p *processing) forgetFailures(tps []TopicPartition) {
	for _, tp := range tps {
		if f := p.failing[tp]; f != nil {
			f.cancel()
			delete(p.failing, tp)
		}
	}
}

func (p *processing) warn(message string, h heldRecord, attrs ...any) {
	p.log.cfg.Logger.Warn(message, append([]any{"group", p.member.Group(), "topic", h.Topic, "partition", h.Partition, "offset", h.Offset}, attrs...)...)
}
