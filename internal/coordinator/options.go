package coordinator

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/coordinator/assignor"
)

// TopicID is Kafka's topic id, which distinguishes a topic from a deleted topic of the same name.
// Zero means no id.
type TopicID [16]byte

// String returns the id in hex.
func (id TopicID) String() string { return fmt.Sprintf("%x", id[:]) }

// Topic is the topic metadata that the coordinator needs.
type Topic struct {
	ID         TopicID
	Partitions int32
}

// Topics is the node's view of the topics. It must be complete before the coordinator is first
// used, because offsets of unknown topics are deleted. Its methods must not block and must be safe
// for concurrent use.
type Topics interface {
	// Topic returns the named topic and whether it exists.
	Topic(name string) (Topic, bool)
	// Names returns all topics, which a regular expression may match, in ascending order.
	// The caller must not modify the slice.
	Names() []string
	// Watch calls changed after a topic is created, is deleted or gains partitions, once Topic and
	// Names show the change, until stop is called. changed does not block or call Topics.
	Watch(changed func(name string)) (stop func())
}

// Options configure a Coordinator. Zero values mean the defaults.
type Options struct {
	// Logs opens a group partition, numbered in [0, Partitions). Required. If this node does not
	// lead the partition, the error wraps ErrNotCoordinator. Logs may block, and is called by one
	// goroutine per partition.
	Logs func(ctx context.Context, partition int32) (Log, error)
	// Topics is the view of the topics. Required.
	Topics Topics
	// Clock defaults to the system clock.
	Clock base.Clock
	// Guard confirms the time for expiry. It defaults to a new one for Clock.
	Guard *clockguard.Guard
	// Alive reports whether a member is running in this process, in which case its session does not
	// expire. It must not block. If nil, no member is considered alive.
	Alive func(group, member string) bool
	// MemberNode returns the state of a member's node; see Coordinator.NodesChanged. It must not block. If nil, all
	// nodes are healthy.
	MemberNode func(member string) NodeState
	// WakeMember, if not nil, receives the signals of Coordinator.Watch for members without a watcher. It must not block.
	WakeMember func(group, member string)
	// Logger defaults to discarding all output.
	Logger *slog.Logger
	// Labels identify the Log in profiles, and may be nil.
	Labels *goroutine.Labels
	// Partitions is the partition count of __consumer_offsets; default 50
	// (offsets.topic.num.partitions). It must never change.
	Partitions int32

	// SessionTimeout is how long a member may go without a heartbeat before it is removed; default
	// 45 s (group.consumer.session.timeout.ms).
	SessionTimeout time.Duration
	// MinSessionTimeout and MaxSessionTimeout limit an in-process member's
	// HeartbeatRequest.SessionTimeout; defaults 1 s and 30 min.
	MinSessionTimeout, MaxSessionTimeout time.Duration
	// HeartbeatInterval is the interval sent to members; default 5 s
	// (group.consumer.heartbeat.interval.ms). It must be less than SessionTimeout.
	HeartbeatInterval time.Duration
	// GroupSettings, if not nil, returns a group's overrides. It is called concurrently, on every
	// heartbeat, and must not block. Its result may change at any time.
	GroupSettings func(group string) GroupSettings
	// Assignor is the server-side assignor used if no member has a preference; default uniform (the
	// first of group.consumer.assignors).
	Assignor string
	// GroupMaxSize limits the members of a group; default 1,000 (group.consumer.max.size).
	GroupMaxSize int
	// KeepNames, if not nil, gets the ids of a partition's groups, in a fixed order, at each check for expired offsets, and when the
	// partition is unloaded. It is called concurrently for different partitions, which wait for it.
	KeepNames func(partition int32, groups []string)
	// MaxGroups limits the groups per partition of __consumer_offsets. It defaults to an equal share of GroupsMax.
	MaxGroups int
	// OffsetMetadataMaxBytes limits a committed offset's metadata; default 4096
	// (offset.metadata.max.bytes).
	OffsetMetadataMaxBytes int
	// OffsetsRetention is how long an empty group's offsets are kept after the commit or after the
	// last member left, whichever is later (offsets.retention.minutes). Zero or less
	// means forever. Offsets that were committed with a Payload, or in a transaction of the Go API,
	// never expire.
	OffsetsRetention time.Duration
	// OffsetsRetentionCheckInterval is how often offsets are checked for expiry; default 10 min
	// (offsets.retention.check.interval.ms).
	OffsetsRetentionCheckInterval time.Duration
	// MaxBatchBytes is the size above which an append takes no further requests; default 512 KiB.
	MaxBatchBytes int
	// NewMemberID generates the id of a member that joins without one; default 16 random bytes in
	// URL-safe base64, as in Kafka's clients. For a classic member the result is appended to the
	// client id.
	NewMemberID func() string
	// Classic configures classic groups.
	Classic ClassicOptions
	// Share configures share groups.
	Share ShareOptions

	steady func() time.Time // monotonic time of Clock; see base.Steady
}

// ClassicOptions configure classic (JoinGroup and SyncGroup) groups. Zero values mean the defaults.
// Options.GroupMaxSize also applies to these groups (group.max.size).
type ClassicOptions struct {
	// MinSessionTimeout and MaxSessionTimeout limit the session timeout that a member may request;
	// defaults 6 s (group.min.session.timeout.ms) and 30 min (group.max.session.timeout.ms).
	MinSessionTimeout, MaxSessionTimeout time.Duration
	// InitialRebalanceDelay is how long an empty group waits for more members after the first
	// joins. The delay repeats while members keep joining, up to the rebalance timeout. Default 3 s
	// (group.initial.rebalance.delay.ms); negative disables it.
	InitialRebalanceDelay time.Duration
	// MemberMaxBytes limits the total size of one member's protocol names and metadata; default
	// 1,000,000, the same as GroupMaxBytes. The Java consumer lists its topics once for each of its
	// two assignors.
	MemberMaxBytes int
	// GroupMaxBytes limits a group's record, which holds every member's assignment and metadata for
	// the selected protocol; default 1,000,000, which fits in a batch of max.message.bytes. The
	// metadata of all protocols together may be four times as large.
	GroupMaxBytes int
}

// ShareOptions configure share groups (KIP-932). Zero values mean the defaults.
type ShareOptions struct {
	// Partitions reaches the partition leaders. If it is nil, requests for share groups fail with
	// ErrShareUnsupported.
	Partitions SharePartitions
	// GroupMaxSize limits the members of a share group; default 200 (group.share.max.size).
	GroupMaxSize int
}

// GroupsMax limits the consumer groups and share groups of all partitions together.
const GroupsMax = 200_000

// The defaults of Options.GroupMaxSize and Options.Classic.InitialRebalanceDelay.
const (
	DefaultGroupMaxSize          = 1000
	DefaultInitialRebalanceDelay = 3 * time.Second
)

func (o Options) withDefaults() Options {
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Guard == nil {
		o.Guard = clockguard.New(o.Clock, o.Logger)
	}
	o.steady = base.Steady(o.Clock)
	if o.MemberNode == nil {
		o.MemberNode = func(string) NodeState { return NodeState{} }
	}
	if o.Alive == nil {
		o.Alive = func(string, string) bool { return false }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.Partitions = cmp.Or(o.Partitions, 50)
	o.SessionTimeout = cmp.Or(o.SessionTimeout, 45*time.Second)
	o.MinSessionTimeout = cmp.Or(o.MinSessionTimeout, time.Second)
	o.MaxSessionTimeout = cmp.Or(o.MaxSessionTimeout, 30*time.Minute)
	o.HeartbeatInterval = cmp.Or(o.HeartbeatInterval, 5*time.Second)
	o.Assignor = cmp.Or(o.Assignor, assignor.NameUniform)
	o.GroupMaxSize = cmp.Or(o.GroupMaxSize, DefaultGroupMaxSize)
	o.MaxGroups = cmp.Or(o.MaxGroups, GroupsMax/int(o.Partitions))
	o.OffsetMetadataMaxBytes = cmp.Or(o.OffsetMetadataMaxBytes, 4096)
	o.OffsetsRetentionCheckInterval = cmp.Or(o.OffsetsRetentionCheckInterval, 10*time.Minute)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 512<<10)
	if o.NewMemberID == nil {
		o.NewMemberID = NewMemberID
	}
	o.Classic.MinSessionTimeout = cmp.Or(o.Classic.MinSessionTimeout, 6*time.Second)
	o.Classic.MaxSessionTimeout = cmp.Or(o.Classic.MaxSessionTimeout, 30*time.Minute)
	o.Classic.InitialRebalanceDelay = cmp.Or(o.Classic.InitialRebalanceDelay, DefaultInitialRebalanceDelay)
	o.Classic.MemberMaxBytes = cmp.Or(o.Classic.MemberMaxBytes, 1_000_000)
	o.Classic.GroupMaxBytes = cmp.Or(o.Classic.GroupMaxBytes, 1_000_000)
	o.Share.GroupMaxSize = cmp.Or(o.Share.GroupMaxSize, 200)
	return o
}

func (o Options) validate() error {
	var errs []error
	need := func(ok bool, field, rule string) {
		if !ok {
			errs = append(errs, &RequestError{Field: "Options." + field, Rule: rule})
		}
	}
	need(o.Logs != nil, "Logs", "set")
	need(o.Topics != nil, "Topics", "set")
	need(o.Partitions > 0, "Partitions", "positive")
	need(o.MinSessionTimeout > 0 && o.MinSessionTimeout <= o.MaxSessionTimeout, "MinSessionTimeout",
		"positive and at most MaxSessionTimeout")
	need(o.SessionTimeout > 0, "SessionTimeout", "positive")
	need(o.HeartbeatInterval > 0 && o.HeartbeatInterval < o.SessionTimeout, "HeartbeatInterval",
		"positive and less than SessionTimeout")
	need(o.GroupMaxSize > 0, "GroupMaxSize", "positive")
	need(o.MaxGroups > 0, "MaxGroups", "positive")
	need(o.OffsetMetadataMaxBytes > 0 && o.OffsetMetadataMaxBytes <= maxStringBytes, "OffsetMetadataMaxBytes",
		"positive and at most 32767")
	need(o.OffsetsRetentionCheckInterval > 0, "OffsetsRetentionCheckInterval", "positive")
	need(o.MaxBatchBytes > 0, "MaxBatchBytes", "positive")
	need(o.Classic.MinSessionTimeout >= time.Millisecond && o.Classic.MinSessionTimeout <= o.Classic.MaxSessionTimeout,
		"Classic.MinSessionTimeout", "at least a millisecond and at most Classic.MaxSessionTimeout")
	need(o.Classic.MaxSessionTimeout <= math.MaxInt32*time.Millisecond, "Classic.MaxSessionTimeout", "at most 24 days")
	need(o.Classic.MemberMaxBytes > 0, "Classic.MemberMaxBytes", "positive")
	need(o.Classic.GroupMaxBytes > 0 && o.Classic.GroupMaxBytes <= math.MaxInt32, "Classic.GroupMaxBytes",
		"positive and at most 2 GiB")
	need(o.Share.GroupMaxSize > 0, "Share.GroupMaxSize", "positive")
	_, ok := assignor.Server(o.Assignor)
	need(ok, "Assignor", assignor.ServerNames)
	return errors.Join(errs...)
}

// NewMemberID returns a random member id in the format of Kafka's clients.
func NewMemberID() string {
	var b [16]byte
	rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}
