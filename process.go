package leat

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/tx/process"
	"github.com/leatlog/leat/internal/tx/update"
)

// Process consumes topics as a member of group, and processes each record exactly once, despite crashes
// and rebalances. It calls fn for one record at a time, and commits the writes to tx atomically with the
// record's offset. As in [Log.Update], fn may run more than once for a record, and effects outside tx are
// not part of the transaction.
//
// Process commits many records together, and continues with the next records during a commit. So fn sees
// the rows written for earlier records, but its own writes become durable only shortly after it returns.
//
// Process blocks until ctx is done, the Log closes, or fn fails. It then returns the context's error,
// [ErrClosed], or a [*ProcessError] that identifies the record. A call of fn that fails or is interrupted
// has no effect, and its record is delivered again when the group resumes. Process also returns the errors
// of [ConsumerGroup.Poll], but continues after a coordinator failover or the loss of its partitions,
// unless fn has exceeded [WithMaxPollInterval].
//
// The options are those of [Log.JoinGroup]; [WithAutoCommit] is ignored. With [WithRetry] or [WithDeadLetters],
// Process continues after fn fails.
//
// The [transactions reference] describes when fn runs again, and how Process ends.
//
// [transactions reference]: https://github.com/leatlog/leat/blob/main/docs/reference/transactions.md#process
func (l *Log) Process(ctx context.Context, group string, topics []string, fn func(tx *Tx, r Record) error, opts ...GroupOption) error {
	in := instanceOf(l)
	if err := in.callouts.CheckWait(nil); err != nil {
		return err
	}
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	if fn == nil {
		return errNoFunction // fail now, not at the first record
	}
	if err := in.backend.CheckCommit(ctx); err != nil {
		return public(err)
	}
	cfg, err := in.checkJoin(group, topics, opts)
	if err != nil {
		return public(err)
	}
	call, err := process.Join(ctx, in.processEnv(), group, topics, in.memberOptions(&cfg), cfg.failures,
		func(tx *update.Tx, r engine.Record) error { return fn(publicTx(tx), Record(r)) })
	if err != nil {
		return public(err)
	}
	child := processCall{call, in.backend.CloseTimeout()}
	if in.adopt(child) != nil {
		call.Stop(0) // Run only leaves the group, and returns ErrClosed
	}
	defer in.release(child)
	return public(call.Run())
}

// processCall is a call of Process, as a child of its Log.
type processCall struct {
	*process.Call
	// grace lets the call commit and leave its group while its node still takes part in the cluster.
	grace time.Duration
}

func (c processCall) closeWithLog() error {
	c.Stop(c.grace)
	return nil // Process returns its own errors
}

func (processCall) count(m *Metrics) { m.GroupMembers++ }

// ProcessError is returned by Log.Process when its function fails or panics. The record is not committed.
type ProcessError struct {
	// Topic, Partition and Offset identify the record.
	Topic     string
	Partition int32
	Offset    Offset
	// Err is the error of the function.
	Err error
}

// Error implements error.
func (e *ProcessError) Error() string { return (*process.ProcessError)(e).Error() }

// Unwrap returns the error of the function.
func (e *ProcessError) Unwrap() error { return e.Err }

// RetryConfig configures [WithRetry]. Zero values select the defaults of [QueueConfig], with which a
// record that always fails blocks its partition for about 9 hours.
type RetryConfig struct {
	// MaxAttempts is the number of failed attempts after which Process gives up on a record. Default 20.
	MaxAttempts int
	// Backoff is the delay after a record's first failure. It doubles with each attempt up to BackoffMax, and
	// up to a quarter is added to spread the retries. Both are from 1 ms to a year, by the Log's clock.
	// Defaults 1 s and 1 h. A default yields to the other field: with a Backoff of 2 h, BackoffMax is also 2 h.
	Backoff, BackoffMax time.Duration
}

// WithRetry makes [Log.Process] retry a record whose function returns an error or panics. The writes of
// the failed attempt are discarded. After the last attempt, the record becomes a dead letter if
// [WithDeadLetters] is set; otherwise Process returns a [*ProcessError].
//
// During a backoff, the record's partition is paused, so its records stay in order. Process continues with
// the other partitions. A backoff does not count toward [WithMaxPollInterval], and delays neither a
// rebalance nor [Log.Close]. Attempts are counted in memory, and start again after a restart or when
// the partition moves to another member.
//
// As in [Log.Work], the function may return [RetryAfter], [Snooze] or [Reject], and a panic is reported to
// [Hooks.CallbackPanicked].
//
// Only failures that the record may have caused count as attempts. Stale reads, interruptions and an
// unavailable Log do not; the [transactions reference] lists them. Wrap the Log's errors with %w, so that
// Process recognizes them.
//
// [Log.JoinGroup] rejects the option.
//
// [transactions reference]: https://github.com/leatlog/leat/blob/main/docs/reference/transactions.md#retries-and-dead-letters
func WithRetry(c RetryConfig) GroupOption {
	return groupOption(func(g *groupConfig) { g.failures.Retries, g.failures.RetryConfig = true, process.RetryConfig(c) })
}

// WithDeadLetters makes [Log.Process] move a failed record to a dead letter topic and continue. The dead
// letter commits atomically with the record's offset, so it is stored exactly once. A record has one
// attempt unless [WithRetry] is set, which also describes the failures that count.
//
// The topic's name must begin with "dlq.", and must not be one that Process reads. "" selects the default
// of [QueueConfig.DeadLetterTopic], "dlq." and the group, which is created when it is needed. Any other
// topic must exist, unless [Config.AutoCreateTopics] is set.
//
// A dead letter has the record's key, value and headers, if they fit in the topic's MaxMessageBytes, and
// the same additional headers as that of a queue; see [DeadLetterErrorHeader]. To process dead letters
// again, run Process on their topic in another group. [Log.Redrive] applies only to queues.
//
// [Log.JoinGroup] rejects the option.
func WithDeadLetters(topic string) GroupOption {
	return groupOption(func(g *groupConfig) { g.failures.DeadLetters, g.failures.DeadLetterTopic = true, topic })
}
