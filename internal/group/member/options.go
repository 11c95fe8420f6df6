package member

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/coordinator/assignor"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// Env holds the parts of a Log that its members share.
type Env struct {
	consume.Env
	Groups    *coordhost.Groups
	Config    *groupconfig.Config
	Committer engine.Committer
	Clock     base.Clock
	Labels    *goroutine.Labels
	Callouts  *goroutine.Callouts // a member is the owner of its callbacks
	Counters  *Counters
	// NewLostError returns the error that reports a member's loss to the program. It must match ErrLost and cause.
	NewLostError func(group, member string, lost []base.TopicPartition, cause error) error
}

// Counters holds the totals of a Log's members.
type Counters struct {
	Commits                 atomic.Int64 // committed offsets
	CommitErrors            atomic.Int64 // failed requests
	Assigned, Revoked, Lost atomic.Int64 // partitions
	HeartbeatTimeouts       atomic.Int64
}

// A Callback is notified of a change in a member's partitions. tps is sorted, and must not be modified.
type Callback func(ctx context.Context, tps []base.TopicPartition)

// Options are the settings of one member. The root package's GroupOption functions document them.
type Options struct {
	Consumer consume.Options
	// Start applies to partitions without a committed offset, and its result is committed with the next marks.
	// If it is zero, they are read from their log start offset.
	Start consume.Start
	// OnlyElects is set for a group that uses its assignment and ignores its records. It does not commit where it starts.
	OnlyElects bool

	OnAssigned, OnRevoked, OnLost Callback // may be nil

	Assignor         string
	InstanceID       string
	ClientID         string
	SessionTimeout   time.Duration // 0: the group's
	RebalanceTimeout time.Duration // 0: derived from MaxPollInterval
	MaxPollInterval  time.Duration
	AutoCommit       time.Duration // disabled if not positive
	// IdleCommits makes AutoCommit yield to other requests, and keep its errors from polls. It is for a program that
	// commits with CommitWith, which leaves only the offsets without a record to AutoCommit.
	IdleCommits bool
	// ToleratedTimeouts is how many consecutive heartbeats may time out before a poll returns an error.
	ToleratedTimeouts int
}

// DefaultOptions returns the settings of a member without options.
func DefaultOptions() Options {
	return Options{Consumer: consume.DefaultOptions(), MaxPollInterval: 5 * time.Minute, AutoCommit: 5 * time.Second}
}

// timeoutMax is the longest timeout that Kafka's protocol can express.
const timeoutMax = math.MaxInt32 * time.Millisecond

// Validate returns a *engine.ConfigError for the first invalid field. It does not check o.Consumer.
func (o *Options) Validate() error {
	bad := func(name, value, rule string) error {
		return &engine.ConfigError{Property: name, Value: value, Rule: rule}
	}
	timeout := func(d time.Duration) bool { return d >= time.Millisecond && d <= timeoutMax }
	_, knownAssignor := assignor.Server(o.Assignor)
	switch {
	case o.Assignor != "" && !knownAssignor:
		return bad("group.remote.assignor", o.Assignor, "must be "+assignor.ServerNames)
	case len(o.InstanceID) > catalog.GroupIDBytesMax:
		return bad("group.instance.id", strconv.Itoa(len(o.InstanceID))+" bytes", "must not be longer than 32767 bytes")
	case len(o.ClientID) > catalog.GroupIDBytesMax:
		return bad("client.id", strconv.Itoa(len(o.ClientID))+" bytes", "must not be longer than 32767 bytes")
	case o.SessionTimeout != 0 && (o.SessionTimeout < groupconfig.SessionTimeoutMin || o.SessionTimeout > groupconfig.SessionTimeoutMax):
		return bad("session.timeout.ms", o.SessionTimeout.String(), fmt.Sprintf("must be from %v to %v", groupconfig.SessionTimeoutMin, groupconfig.SessionTimeoutMax))
	case !timeout(o.MaxPollInterval):
		return bad("max.poll.interval.ms", o.MaxPollInterval.String(), "must be from 1 ms to 24 days")
	case o.RebalanceTimeout != 0 && !timeout(o.RebalanceTimeout):
		return bad("rebalance.timeout.ms", o.RebalanceTimeout.String(), "must be from 1 ms to 24 days")
	}
	return nil
}

func (o Options) withDefaults() Options {
	if o.RebalanceTimeout == 0 {
		// Let a member that stops polling detect and report that itself, before the coordinator
		// removes it for revoking too slowly.
		o.RebalanceTimeout = min(o.MaxPollInterval/4*5, timeoutMax)
	}
	o.RebalanceTimeout = o.RebalanceTimeout.Truncate(time.Millisecond)
	return o
}
