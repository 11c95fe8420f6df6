package process

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Policy says what happens to a record whose function fails. With the zero Policy, the Call ends.
type Policy struct {
	Retries, DeadLetters bool
	RetryConfig
	DeadLetterTopic string // "" is the group's default
}

// RetryConfig mirrors leat.RetryConfig.
type RetryConfig struct {
	MaxAttempts         int
	Backoff, BackoffMax time.Duration
}

func (c *Policy) enabled() bool { return c.Retries || c.DeadLetters }

func (c Policy) withDefaults(group string) Policy {
	if !c.enabled() {
		return c
	}
	queue := queueadmin.ParseConfig(queueadmin.Defaults(group))
	if !c.Retries {
		c.MaxAttempts = 1
	}
	c.MaxAttempts = cmp.Or(c.MaxAttempts, queue.MaxAttempts)
	c.BackoffMax = cmp.Or(c.BackoffMax, max(queue.BackoffMax, c.Backoff))
	c.Backoff = cmp.Or(c.Backoff, min(queue.Backoff, c.BackoffMax))
	if c.DeadLetters {
		c.DeadLetterTopic = cmp.Or(c.DeadLetterTopic, queue.DeadLetterTopic)
	}
	return c
}

// validate checks a policy with defaults, for a member that reads topics.
func (c *Policy) validate(topics []string) error {
	bad := func(name, value, rule string) error {
		return &engine.ConfigError{Property: name, Value: value, Rule: rule}
	}
	const year = 365 * 24 * time.Hour
	switch {
	case !c.enabled():
		return nil
	case c.MaxAttempts < 1:
		return bad("RetryConfig.MaxAttempts", strconv.Itoa(c.MaxAttempts), "must not be negative")
	case c.BackoffMax < time.Millisecond || c.BackoffMax > year:
		return bad("RetryConfig.BackoffMax", c.BackoffMax.String(), "must be from 1 ms to a year")
	case c.Backoff < time.Millisecond || c.Backoff > c.BackoffMax:
		return bad("RetryConfig.Backoff", c.Backoff.String(), "must be from 1 ms to BackoffMax, which is "+c.BackoffMax.String())
	case slices.Contains(topics, c.DeadLetterTopic):
		return bad("WithDeadLetters", c.DeadLetterTopic, "must not be a topic that Process reads: its dead letters would loop")
	}
	if rule := properties.Group(properties.DeadLetterTopic).Check(c.DeadLetterTopic); rule != "" {
		return bad("WithDeadLetters", c.DeadLetterTopic, rule)
	}
	return nil
}
