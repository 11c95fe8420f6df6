package leat

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator/assignor"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
)

// GroupsConfig are the settings of the group coordinator. Zero values are
// Kafka's defaults.
type GroupsConfig struct {
	// OffsetsPartitions is the number of partitions of __consumer_offsets. It is
	// fixed when the first group is made (offsets.topic.num.partitions). Default
	// 50, at most 1,000.
	OffsetsPartitions int
	// SessionTimeout is after how long without a heartbeat a member is taken for
	// dead (group.consumer.session.timeout.ms). Default 45 s.
	SessionTimeout time.Duration
	// HeartbeatInterval is the time between two heartbeats of a member
	// (group.consumer.heartbeat.interval.ms). Default 5 s. A rebalance does not
	// wait for it.
	HeartbeatInterval time.Duration
	// MaxMembers bounds the members of a group (group.consumer.max.size). Default
	// 1,000.
	MaxMembers int
	// InitialRebalanceDelay is how long an empty group of the classic protocol waits for
	// more members after the first joined (group.initial.rebalance.delay.ms). Default 3 s;
	// negative means not at all.
	InitialRebalanceDelay time.Duration
	// MinSessionTimeout and MaxSessionTimeout bound the session timeout that a member of
	// the classic protocol may ask for (group.min.session.timeout.ms,
	// group.max.session.timeout.ms). Defaults 6 s and 30 minutes.
	MinSessionTimeout, MaxSessionTimeout time.Duration
	// OffsetsRetention is for how long an empty group's offsets are kept
	// (offsets.retention.minutes). Default 7 days.
	OffsetsRetention time.Duration
}

const (
	defaultOffsetsPartitions = 50
	offsetsPartitionsMax     = 1000

	defaultSessionTimeout    = 45 * time.Second
	defaultHeartbeatInterval = 5 * time.Second
	// sessionTimeoutMin and sessionTimeoutMax bound what a member of this Log may ask for.
	sessionTimeoutMin = time.Second
	sessionTimeoutMax = 30 * time.Minute
	// groupHeartbeatMin is the least time between heartbeats that a group may be given.
	groupHeartbeatMin = 100 * time.Millisecond

	defaultClassicSessionTimeoutMin = 6 * time.Second
	defaultClassicSessionTimeoutMax = 30 * time.Minute
)

// withDefaults fills in what the Log itself goes by; the rest is the coordinator's.
func (c GroupsConfig) withDefaults() GroupsConfig {
	c.OffsetsPartitions = cmp.Or(c.OffsetsPartitions, defaultOffsetsPartitions)
	c.SessionTimeout = cmp.Or(c.SessionTimeout, defaultSessionTimeout)
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, defaultHeartbeatInterval)
	c.MinSessionTimeout = cmp.Or(c.MinSessionTimeout, defaultClassicSessionTimeoutMin)
	c.MaxSessionTimeout = cmp.Or(c.MaxSessionTimeout, defaultClassicSessionTimeoutMax)
	return c
}

// validate returns a *ConfigError for the first field that breaks its rule.
func (c GroupsConfig) validate() error {
	bad := func(field, value, rule string) error {
		return &ConfigError{Property: "Groups." + field, Value: value, Rule: rule}
	}
	c = c.withDefaults()
	switch {
	case c.OffsetsPartitions < 0 || c.OffsetsPartitions > offsetsPartitionsMax:
		return bad("OffsetsPartitions", strconv.Itoa(c.OffsetsPartitions), "must be from 1 to 1000")
	case c.SessionTimeout < 0:
		return bad("SessionTimeout", c.SessionTimeout.String(), "must not be negative")
	case c.HeartbeatInterval < 0:
		return bad("HeartbeatInterval", c.HeartbeatInterval.String(), "must not be negative")
	case c.MaxMembers < 0:
		return bad("MaxMembers", strconv.Itoa(c.MaxMembers), "must not be negative")
	case c.MinSessionTimeout < 0:
		return bad("MinSessionTimeout", c.MinSessionTimeout.String(), "must not be negative")
	case c.MaxSessionTimeout < 0:
		return bad("MaxSessionTimeout", c.MaxSessionTimeout.String(), "must not be negative")
	case c.OffsetsRetention < 0:
		return bad("OffsetsRetention", c.OffsetsRetention.String(), "must not be negative")
	case c.HeartbeatInterval >= c.SessionTimeout:
		return bad("HeartbeatInterval", c.HeartbeatInterval.String(), fmt.Sprintf("must be less than the session timeout, %v", c.SessionTimeout))
	case c.MinSessionTimeout < time.Millisecond || c.MinSessionTimeout > c.MaxSessionTimeout:
		return bad("MinSessionTimeout", c.MinSessionTimeout.String(), fmt.Sprintf("must be from 1 ms to MaxSessionTimeout, %v", c.MaxSessionTimeout))
	case c.MaxSessionTimeout > math.MaxInt32*time.Millisecond:
		return bad("MaxSessionTimeout", c.MaxSessionTimeout.String(), "must be at most 24 days")
	}
	return nil
}

// findGroupProperty returns what Kafka's groups know of a property.
func findGroupProperty(name, value string) (*properties.Property, error) {
	if p := properties.Group(name); p != nil {
		return p, nil
	}
	return nil, &ConfigError{Property: name, Value: value, Rule: "this is not a property of a group"}
}

// groupSettings are what a group has of its own for its coordinator, 0 for what it has not.
func groupSettings(set map[string]string) (session, heartbeat time.Duration) {
	if len(set) == 0 {
		return 0, 0
	}
	millis := func(name string) time.Duration {
		n, _ := strconv.ParseInt(set[name], 10, 64) // what is stored was checked
		return time.Duration(n) * time.Millisecond
	}
	return millis(properties.SessionTimeout), millis(properties.HeartbeatInterval)
}

// groupSettings are those that were set for a group with Kafka's tools, 0 for what was not.
func (l *Log) groupSettings(group string) (session, heartbeat time.Duration) {
	return groupSettings(l.engine.Configured(raftmeta.Resource{Kind: raftmeta.ResourceGroup, Name: group}))
}

// checkGroupConfigs returns a *ConfigError for settings of a group that its coordinator cannot
// go by.
func checkGroupConfigs(c *GroupsConfig, set map[string]string) error {
	session, heartbeat := groupSettings(set)
	_, ownSession := set[properties.SessionTimeout]
	_, ownHeartbeat := set[properties.HeartbeatInterval]
	if ownSession && (session < sessionTimeoutMin || session > sessionTimeoutMax) {
		return &ConfigError{Property: properties.SessionTimeout, Value: set[properties.SessionTimeout],
			Rule: fmt.Sprintf("must be from %d to %d", sessionTimeoutMin.Milliseconds(), sessionTimeoutMax.Milliseconds())}
	}
	if ownHeartbeat && heartbeat < groupHeartbeatMin {
		return &ConfigError{Property: properties.HeartbeatInterval, Value: set[properties.HeartbeatInterval],
			Rule: fmt.Sprintf("must be at least %d", groupHeartbeatMin.Milliseconds())}
	}
	session, heartbeat = cmp.Or(session, c.SessionTimeout), cmp.Or(heartbeat, c.HeartbeatInterval)
	if (ownSession || ownHeartbeat) && heartbeat >= session {
		return &ConfigError{Property: properties.HeartbeatInterval, Value: strconv.FormatInt(heartbeat.Milliseconds(), 10),
			Rule: fmt.Sprintf("must be less than %s, which is %d", properties.SessionTimeout, session.Milliseconds())}
	}
	return nil
}

// groupConfigEntries tells the config of a group of which set was set.
func groupConfigEntries(c *GroupsConfig, set map[string]string) []kafka.ConfigEntry {
	unset := GroupsConfig{}.withDefaults()
	node := map[string][2]time.Duration{ // what the Log is set to, and what it is by default
		properties.SessionTimeout:    {c.SessionTimeout, unset.SessionTimeout},
		properties.HeartbeatInterval: {c.HeartbeatInterval, unset.HeartbeatInterval},
	}
	all := make([]kafka.ConfigEntry, 0, len(properties.Groups))
	for i := range properties.Groups {
		p := &properties.Groups[i]
		var e kafka.ConfigEntry
		if d, ok := node[p.Name]; ok {
			e = kafka.StaticConfig(p.Node, strconv.FormatInt(d[0].Milliseconds(), 10), strconv.FormatInt(d[1].Milliseconds(), 10))
		} else {
			e = kafka.NewConfigEntry(p.Node, p.Default, kmsg.ConfigSourceDefaultConfig)
		}
		e.Name, e.ReadOnly = p.Name, false
		if value, ok := set[p.Name]; ok {
			e.Values = append([]kafka.ConfigValue{{Name: p.Name, Value: value, Source: kmsg.ConfigSourceGroupConfig}}, e.Values...)
		}
		all = append(all, e)
	}
	return all
}

// GroupOption sets something of a ConsumerGroup. A ConsumerOption is one too:
// StartAt says where a partition begins of which the group has committed no
// offset; that place is committed with the next marks, and a partition that came after the
// member is read from its first record on, so that Latest leaves out only what was there
// before. WithResetPolicy, WithRecordReuse, WithUncommitted, WithMaxPollRecords,
// WithMaxPollBytes and WithFetchBytes are what they are for a Consumer. Assign is refused: the group
// assigns.
type GroupOption interface{ applyToGroup(*groupConfig) }

func (o ConsumerOption) applyToGroup(c *groupConfig) {
	if o != nil {
		o(&c.consumer)
	}
}

type groupOption func(*groupConfig)

func (o groupOption) applyToGroup(c *groupConfig) { o(c) }

// Assignor names how a group's partitions are shared out among its members
// (KIP-848's group.consumer.assignors). A group uses what most of its members
// ask for.
type Assignor string

const (
	// Uniform gives every member the same number of partitions, within one, over
	// all topics, and moves as few as possible when members come and go: what
	// KIP-848 has in the place of the round-robin and sticky assignors of the older
	// protocol. A member goes on reading what it keeps during a rebalance, as
	// cooperative-sticky has it, whatever the assignor. The default.
	Uniform Assignor = "uniform"
	// Range gives every member a run of consecutive partitions of each topic, so
	// that partitions of equal number of topics with equal counts, and with them
	// equal keys, meet at one member.
	Range Assignor = "range"
	// RoundRobin deals the partitions of all topics to the members in turn. The
	// numbers are as even as Uniform's if all members have the same topics, but many
	// partitions move when a member comes or goes.
	RoundRobin Assignor = "roundrobin"
	// Sticky is Uniform under the name that the older protocol has for it.
	Sticky = Uniform
)

// known reports whether the coordinator has the assignor.
func (a Assignor) known() bool {
	_, ok := assignor.Server(string(a))
	return ok
}

type partitionsCallback func(ctx context.Context, tps []TopicPartition)

type groupConfig struct {
	consumer         consumerConfig
	onAssigned       partitionsCallback
	onRevoked        partitionsCallback
	onLost           partitionsCallback
	closeWithLog     func() error // in place of Close, for a member that its owner closes; or nil
	assignor         Assignor
	instanceID       string
	clientID         string
	sessionTimeout   time.Duration // 0: the Log's
	rebalanceTimeout time.Duration // 0: by maxPollInterval
	maxPollInterval  time.Duration
	autoCommit       time.Duration // not positive: none
}

const (
	defaultMaxPollInterval = 5 * time.Minute
	defaultAutoCommit      = 5 * time.Second
)

func defaultGroupConfig() groupConfig {
	c := groupConfig{
		consumer:        defaultConsumerConfig(),
		maxPollInterval: defaultMaxPollInterval,
		autoCommit:      defaultAutoCommit,
	}
	c.consumer.reset = ResetEarliest
	return c
}

// OnAssigned sets a function that is called with the partitions that the member
// gets, before their first record is handed out; Seek may be called in it.
//
// The three callbacks run inside of Poll, Records or Close, on the goroutine that
// calls them, one at a time. They may call the member's methods but those three: in
// them Poll and Records return ErrConcurrentPoll, Close and Log.Close ErrInCallback.
// ctx is the one of the call. A panic in one is an error of that call.
func OnAssigned(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.onAssigned = fn })
}

// OnRevoked sets a function that is called with the partitions that the member
// has to give up, while it still has them: no other member reads them before it
// has returned and what is marked by then is committed. None of their records is
// handed out after it began. See OnAssigned for how it is called.
func OnRevoked(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.onRevoked = fn })
}

// OnLost sets a function that is called with the partitions that the member has
// lost without being asked, just before Poll says why with a *MemberLostError. It
// is too late to commit: others may read them already. See OnAssigned for how it
// is called.
func OnLost(fn func(ctx context.Context, tps []TopicPartition)) GroupOption {
	return groupOption(func(c *groupConfig) { c.onLost = fn })
}

// WithAssignor asks for a way to share out partitions (group.remote.assignor).
// Default Uniform.
func WithAssignor(a Assignor) GroupOption {
	return groupOption(func(c *groupConfig) { c.assignor = a })
}

// WithInstanceID makes the member a static one (group.instance.id, KIP-345): when
// it closes, its partitions wait for it until its session timeout has passed, and
// a member that joins under the same id meanwhile gets them without a rebalance.
// One member at a time can have an id.
func WithInstanceID(id string) GroupOption {
	return groupOption(func(c *groupConfig) { c.instanceID = id })
}

// WithClientID sets the name that DescribeGroup shows for the member (client.id).
func WithClientID(id string) GroupOption {
	return groupOption(func(c *groupConfig) { c.clientID = id })
}

// WithSessionTimeout says after how long without a heartbeat the member is taken
// for dead (session.timeout.ms). Heartbeats do not depend on Poll, so this is
// about members whose process hangs, and about how long a static member's place
// is kept. Default GroupsConfig.SessionTimeout; 1 s to 30 min.
func WithSessionTimeout(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.sessionTimeout = d })
}

// WithMaxPollInterval says for how long the program may keep from calling Poll, or
// from going on in the loop over Records, before the member leaves the group, its
// partitions go to others, and Poll returns a *MemberLostError
// (max.poll.interval.ms). It is noticed up to an eighth later. A static member's
// partitions go once its session timeout has passed too. Default 5 minutes; 1 ms
// to 24 days.
func WithMaxPollInterval(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.maxPollInterval = d })
}

// WithRebalanceTimeout says how long the member may take to give up partitions,
// from when it is told until its OnRevoked has returned and its marks are
// committed, before it is removed from the group (rebalance.timeout.ms). Default a
// quarter more than WithMaxPollInterval; 1 ms to 24 days.
func WithRebalanceTimeout(d time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.rebalanceTimeout = d })
}

// WithAutoCommit commits what is marked in the background, every so often
// (enable.auto.commit, auto.commit.interval.ms). Default 5 s; 0 or less means
// that Commit, a revocation and Close do, and nothing else.
func WithAutoCommit(every time.Duration) GroupOption {
	return groupOption(func(c *groupConfig) { c.autoCommit = every })
}

const groupTimeoutMax = math.MaxInt32 * time.Millisecond

func (c *groupConfig) validate() error {
	bad := func(name, value, rule string) error {
		return &ConfigError{Property: name, Value: value, Rule: rule}
	}
	timeout := func(d time.Duration) bool { return d >= time.Millisecond && d <= groupTimeoutMax }
	switch {
	case len(c.consumer.assign) > 0:
		return bad("Assign", c.consumer.assign[0].topic, "must not be given: the group assigns partitions")
	case c.assignor != "" && !c.assignor.known():
		return bad("group.remote.assignor", string(c.assignor), "must be "+assignor.ServerNames)
	case len(c.instanceID) > groupIDBytesMax:
		return bad("group.instance.id", strconv.Itoa(len(c.instanceID))+" bytes", "must not be longer than 32767 bytes")
	case len(c.clientID) > groupIDBytesMax:
		return bad("client.id", strconv.Itoa(len(c.clientID))+" bytes", "must not be longer than 32767 bytes")
	case c.sessionTimeout != 0 && (c.sessionTimeout < sessionTimeoutMin || c.sessionTimeout > sessionTimeoutMax):
		return bad("session.timeout.ms", c.sessionTimeout.String(), fmt.Sprintf("must be from %v to %v", sessionTimeoutMin, sessionTimeoutMax))
	case !timeout(c.maxPollInterval):
		return bad("max.poll.interval.ms", c.maxPollInterval.String(), "must be from 1 ms to 24 days")
	case c.rebalanceTimeout != 0 && !timeout(c.rebalanceTimeout):
		return bad("rebalance.timeout.ms", c.rebalanceTimeout.String(), "must be from 1 ms to 24 days")
	}
	return c.consumer.validate()
}

func (c *groupConfig) withDefaults() groupConfig {
	out := *c
	if out.rebalanceTimeout == 0 {
		// A member that does not poll notices itself, and can say so, before the
		// group takes it for one that is slow to give up partitions.
		out.rebalanceTimeout = min(out.maxPollInterval/4*5, groupTimeoutMax)
	}
	out.rebalanceTimeout = out.rebalanceTimeout.Truncate(time.Millisecond)
	return out
}
