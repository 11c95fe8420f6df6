package leat

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queueconfig"
)

// RetryConfig configures [WithRetry]. Zero values select the defaults of [QueueConfig], with which a
// record that always fails blocks its partition for about 9 hours.
type RetryConfig struct {
	// MaxAttempts is the number of failed attempts after which Process gives up on a record. Default 20.
	MaxAttempts int
	// Backoff is the delay after a record's first failure. It doubles with each attempt up to BackoffMax, and
	// up to a quarter is added to spread the retries. Both are from 1 ms to a year, by the Log's clock.
	// Defaults 1 s and 1 h, or the other field if the default would make Backoff exceed BackoffMax.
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
// Only failures that the record may have caused count as attempts. These do not:
//
//   - A call that read stale rows, or that failed while earlier records were uncommitted. It is rerun at once.
//   - A call that was interrupted; see [Tx.Context].
//   - A call that failed because the Log was unavailable, for example with a [*LeaderError] or a full
//     disk. It is retried after 1 s, with backoff up to 30 s.
//   - A call that failed with [ErrClosed], [ErrTopicDeleted], [ErrUnknownGroup], [ErrStorageFailed] or
//     [ErrCorrupt]. Process returns the error.
//
// Wrap the Log's errors with %w, so that Process recognizes them.
//
// [Log.JoinGroup] rejects the option.
func WithRetry(c RetryConfig) GroupOption {
	return groupOption(func(g *groupConfig) { g.failures.retries, g.failures.RetryConfig = true, c })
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
// again, run Process on their topic in another group. [Log.Redrive] does not apply, because every consumer
// group of the original topic would receive the record a second time.
//
// [Log.JoinGroup] rejects the option.
func WithDeadLetters(topic string) GroupOption {
	return groupOption(func(g *groupConfig) { g.failures.deadLetters, g.failures.deadLetterTopic = true, topic })
}

// failurePolicy holds the options for the records that a Process function fails.
type failurePolicy struct {
	allowed              bool // the member is that of a Process call
	retries, deadLetters bool
	RetryConfig
	deadLetterTopic string
}

func (c *failurePolicy) enabled() bool { return c.retries || c.deadLetters }

func (c failurePolicy) withDefaults(group string) failurePolicy {
	if !c.enabled() {
		return c
	}
	queue := queueconfig.Parse(queueconfig.Defaults(group))
	if !c.retries {
		c.MaxAttempts = 1
	}
	c.MaxAttempts = cmp.Or(c.MaxAttempts, queue.MaxAttempts)
	c.BackoffMax = cmp.Or(c.BackoffMax, max(queue.BackoffMax, c.Backoff))
	c.Backoff = cmp.Or(c.Backoff, min(queue.Backoff, c.BackoffMax))
	if c.deadLetters {
		c.deadLetterTopic = cmp.Or(c.deadLetterTopic, queue.DeadLetterTopic)
	}
	return c
}

// validate checks a policy with defaults, for a member that reads topics.
func (c *failurePolicy) validate(topics []string) error {
	bad := func(name, value, rule string) error { return &ConfigError{Property: name, Value: value, Rule: rule} }
	const year = 365 * 24 * time.Hour
	switch {
	case !c.enabled():
		return nil
	case !c.allowed && c.retries:
		return bad("WithRetry", "set", "must be used only with Process")
	case !c.allowed:
		return bad("WithDeadLetters", c.deadLetterTopic, "must be used only with Process")
	case c.MaxAttempts < 1:
		return bad("RetryConfig.MaxAttempts", strconv.Itoa(c.MaxAttempts), "must not be negative")
	case c.BackoffMax < time.Millisecond || c.BackoffMax > year:
		return bad("RetryConfig.BackoffMax", c.BackoffMax.String(), "must be from 1 ms to a year")
	case c.Backoff < time.Millisecond || c.Backoff > c.BackoffMax:
		return bad("RetryConfig.Backoff", c.Backoff.String(), "must be from 1 ms to BackoffMax, which is "+c.BackoffMax.String())
	case slices.Contains(topics, c.deadLetterTopic):
		return bad("WithDeadLetters", c.deadLetterTopic, "must not be a topic that Process reads: its dead letters would loop")
	}
	if rule := properties.Group(properties.DeadLetterTopic).Check(c.deadLetterTopic); rule != "" {
		return bad("WithDeadLetters", c.deadLetterTopic, rule)
	}
	return nil
}
