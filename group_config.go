package leat

import (
	"cmp"
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/tx/process"
)

// GroupsConfig configures the group coordinator. Zero values select Kafka's defaults.
type GroupsConfig struct {
	// OffsetsPartitions is the number of partitions of __consumer_offsets
	// (offsets.topic.num.partitions). It is fixed when the first group is created. Default 50, at
	// most 1,000.
	OffsetsPartitions int
	// SessionTimeout is how long a member may go without a heartbeat before it is removed from its
	// group (group.consumer.session.timeout.ms), also in a share group. Default 45 s.
	SessionTimeout time.Duration
	// HeartbeatInterval is the time between a member's heartbeats
	// (group.consumer.heartbeat.interval.ms), also in a share group. It does not delay rebalances.
	// Default 5 s.
	HeartbeatInterval time.Duration
	// MaxMembers is the maximum number of members in a group (group.consumer.max.size). Default
	// 1,000.
	MaxMembers int
	// InitialRebalanceDelay is how long an empty classic-protocol group waits for more members
	// after the first one joins (group.initial.rebalance.delay.ms). Default 3 s; negative means no
	// delay.
	InitialRebalanceDelay time.Duration
	// MinSessionTimeout and MaxSessionTimeout limit the session timeout that a classic-protocol
	// member may request (group.min.session.timeout.ms, group.max.session.timeout.ms). Defaults 6 s
	// and 30 minutes.
	MinSessionTimeout, MaxSessionTimeout time.Duration
	// OffsetsRetention is how long an empty group's offsets are kept (offsets.retention.minutes). Default
	// Forever. Set it if your programs generate group names. Offsets that Process, Tx.Mark or a mirror
	// committed never expire.
	OffsetsRetention time.Duration
}

// GroupOption configures a [ConsumerGroup].
//
// A [ConsumerOption] is also a GroupOption. WithResetPolicy, WithRecordReuse, WithUncommitted,
// WithMaxPollRecords, WithMaxPollBytes and WithFetchBytes work as they do for a Consumer. Assign is
// rejected, because the group assigns partitions. [WithRetry] and [WithDeadLetters] apply only to
// [Log.Process].
//
// [StartAt] applies to partitions without a committed offset, and the start offset is committed
// with the next marks. A partition created after the member joined is read from its first record,
// so [Latest] skips only records that predate the member.
type GroupOption interface{ applyToGroup(*groupConfig) }

func (o ConsumerOption) applyToGroup(c *groupConfig) {
	if o != nil {
		o(&c.consumer)
	}
}

type groupOption func(*groupConfig)

func (o groupOption) applyToGroup(c *groupConfig) { o(c) }

// Assignor is a strategy for assigning a group's partitions to its members
// (group.consumer.assignors, KIP-848). A group uses the assignor that most of its members request.
type Assignor string

const (
	// Uniform gives each member the same number of partitions across all topics, within one, and
	// moves as few as possible in a rebalance. In KIP-848 it replaces the classic round-robin and
	// sticky assignors. It is the default. With any assignor, members keep reading the partitions
	// they retain during a rebalance, as with cooperative-sticky.
	Uniform Assignor = "uniform"
	// Range gives each member a contiguous range of each topic's partitions. For topics with equal
	// partition counts, the same partition numbers, and so the same keys, go to the same member.
	Range Assignor = "range"
	// RoundRobin assigns the partitions of all topics to the members in turn. It is as balanced as
	// Uniform if all members subscribe to the same topics, but moves many partitions when a member
	// joins or leaves.
	RoundRobin Assignor = "roundrobin"
	// Sticky is the classic protocol's name for Uniform.
	Sticky = Uniform
)

type groupConfig struct {
	consumer consumerConfig
	member   member.Options // without Consumer and Start, which memberOptions derives from consumer
	failures process.Policy
}

func (in *instance) defaultGroupConfig() groupConfig {
	o := member.DefaultOptions()
	return groupConfig{consumer: in.newConsumerConfig(o.Consumer), member: o}
}

func (c *groupConfig) validate() error {
	if len(c.consumer.assign) > 0 {
		return &ConfigError{Property: "Assign", Value: c.consumer.assign[0].topic, Rule: "must not be used: the group assigns partitions"}
	}
	return cmp.Or(c.member.Validate(), c.consumer.validate())
}

// rejectFailurePolicy returns an error if an option of Process is set.
func (c *groupConfig) rejectFailurePolicy(group string) error {
	const rule = "must be used only with Process"
	switch {
	case c.failures.Retries:
		return &ConfigError{Property: "WithRetry", Value: "set", Rule: rule}
	case c.failures.DeadLetters:
		return &ConfigError{Property: "WithDeadLetters", Value: cmp.Or(c.failures.DeadLetterTopic, queueadmin.DefaultDeadLetterTopic(group)), Rule: rule}
	}
	return nil
}

// memberOptions converts the config of a group member.
func (in *instance) memberOptions(c *groupConfig) member.Options {
	o := c.member
	o.Consumer = c.consumer.Options
	if c.consumer.startGiven {
		o.Start = in.startOf(c.consumer.start)
	}
	return o
}

// rebalanceCallback adapts a callback of the program, which may be nil.
func rebalanceCallback(fn func(context.Context, []TopicPartition)) member.Callback {
	if fn == nil {
		return nil
	}
	return func(ctx context.Context, tps []base.TopicPartition) { fn(ctx, publicPartitions(tps)) }
}

// OnAssigned sets a callback for newly assigned partitions. It runs before their first record is
// delivered, and may call Seek.
//
// The OnAssigned, OnRevoked and OnLost callbacks run one at a time inside Poll, Records or Close,
// on the caller's goroutine and with the caller's context. They may call the member's other
// methods, but Poll and Records return [ErrConcurrentPoll], and Close and Log.Close return
// [ErrInCallback]. A panic in a callback is returned as an error of the enclosing call.
func OnAssigned(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.OnAssigned = rebalanceCallback(fn) })
}

// OnRevoked sets a callback for partitions that are being revoked. The member still owns them: no
// other member reads them until the callback has returned and the marks are committed. None of
// their records is delivered after the callback starts. See [OnAssigned] for the rules on
// callbacks.
func OnRevoked(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.OnRevoked = rebalanceCallback(fn) })
}

// OnLost sets a callback for partitions that the member has lost without a revocation. It runs just
// before Poll returns a [*MemberLostError]. It is too late to commit, as other members may already
// be reading them. See [OnAssigned] for the rules on callbacks.
func OnLost(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.OnLost = rebalanceCallback(fn) })
}

// WithAssignor requests an assignor (group.remote.assignor). Default Uniform.
func WithAssignor(a Assignor) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.Assignor = string(a) })
}

// WithInstanceID enables static membership (group.instance.id, KIP-345). When the member closes,
// its partitions stay reserved until its session timeout expires, and a member that joins with the
// same ID in that time gets them without a rebalance. Only one member at a time can use an ID.
func WithInstanceID(id string) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.InstanceID = id })
}

// WithClientID sets the name that DescribeGroup shows for the member (client.id).
func WithClientID(id string) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.ClientID = id })
}

// WithSessionTimeout sets how long the member may go without a heartbeat before it is removed from
// the group (session.timeout.ms). Heartbeats do not depend on Poll, so the timeout detects hung
// processes and limits how long a static member's partitions stay reserved. Default
// GroupsConfig.SessionTimeout; 1 s to 30 min.
//
// In a cluster, the member is removed sooner if its node is sick. The same applies if its node is
// fenced or restarts, unless the member is static or its timeout is above 45 s.
//
// The value is not stored: a new coordinator applies the default until the member's next heartbeat.
func WithSessionTimeout(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.SessionTimeout = d })
}

// WithMaxPollInterval sets the maximum time between Poll calls, or between iterations of Records
// (max.poll.interval.ms). If it is exceeded, the member leaves the group, its partitions are
// reassigned, and Poll returns a [*MemberLostError]. Detection may take up to an eighth of the
// interval longer. A static member's partitions are reassigned only after its session timeout has
// also expired. Default 5 minutes; 1 ms to 24 days.
func WithMaxPollInterval(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.MaxPollInterval = d })
}

// WithRebalanceTimeout sets how long the member may take to revoke partitions before it is removed
// from the group (rebalance.timeout.ms). The time runs from the coordinator's request until
// OnRevoked has returned and the marks are committed. Default 1.25 times the max poll interval; 1
// ms to 24 days.
func WithRebalanceTimeout(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.RebalanceTimeout = d })
}

// WithAutoCommit sets the interval at which marks are committed in the background
// (enable.auto.commit, auto.commit.interval.ms). Default 5 s. With 0 or less, marks are committed
// only by Commit, revocation and Close.
func WithAutoCommit(every time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.member.AutoCommit = every })
}
