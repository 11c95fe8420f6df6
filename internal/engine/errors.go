package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Errors shared by the engines and the root package.
var (
	ErrClosed       = errors.New("leat: closed")
	ErrUnknownTopic = errors.New("leat: unknown topic; create it with Log.CreateTopic, or set Config.AutoCreateTopics to create it on " +
		"the first produce")
	ErrUnknownPartition  = errors.New("leat: unknown partition")
	ErrTopicExists       = errors.New("leat: topic exists")
	ErrTopicDeleted      = errors.New("leat: topic was deleted; if it was recreated, get it again with Log.Topic, open its table again, or start a new worker for its queue")
	ErrTooFewNodes       = errors.New("leat: too few nodes")
	ErrNodeRemoved       = errors.New("leat: node was removed from its cluster")
	ErrNoCluster         = errors.New("leat: Log is standalone, not a cluster node")
	ErrNoTransactions    = errors.New("leat: cluster does not support transactions")
	ErrNoQueues          = errors.New("leat: cluster does not support queues")
	ErrOutcomeUnknown    = detach.ErrOutcomeUnknown
	ErrNotEnoughReplicas = errors.New("leat: not enough replicas")
	ErrNoReplica         = errors.New("leat: this node has no replica of the partition")
	ErrOffsetOutOfRange  = errors.New("leat: offset out of range")
	ErrInvalidConfig     = errors.New("leat: invalid config")
	ErrUnusedProperty    = errors.New("leat: property does not apply to leat")
	ErrInvalidName       = errors.New("leat: invalid name")
	ErrForeignDirectory  = errors.New("leat: unusable directory")
	ErrValidateOnly      = errors.New("validate only")
)

// These errors mirror the root package's errors of the same names; see base.AsPublic.
type (
	ConfigError           struct{ Property, Value, Rule string }
	InvalidNameError      struct{ Kind, Name, Rule string }
	DirectoryError        struct{ Dir, Rule string }
	OffsetOutOfRangeError struct {
		Topic                           string
		Partition                       int32
		Offset, LogStart, HighWatermark base.Offset
	}
	LeaderError struct {
		Topic     string
		Partition int32
		Rule      string
		Err       error
	}
	NotEnoughReplicasError struct {
		Topic     string
		Partition int32
		InSync    int
		MinInSync int
	}
)

// RuleUnused is the Rule of a ConfigError that matches ErrUnusedProperty.
const RuleUnused = "this Kafka property does not apply to leat"

func (e *ConfigError) Error() string {
	return fmt.Sprintf("%v: %s = %s: %s", ErrInvalidConfig, base.QuoteShort(e.Property), base.QuoteShort(e.Value), e.Rule)
}
func (e *ConfigError) Is(target error) bool {
	return target == ErrInvalidConfig || target == ErrUnusedProperty && e.Rule == RuleUnused
}
func (e *ConfigError) As(target any) bool { return base.AsPublic(e, target) }

func (e *InvalidNameError) Error() string {
	return fmt.Sprintf("%v: %s %s: %s", ErrInvalidName, e.Kind, base.QuoteShort(e.Name), e.Rule)
}
func (e *InvalidNameError) Is(target error) bool { return target == ErrInvalidName }
func (e *InvalidNameError) As(target any) bool   { return base.AsPublic(e, target) }

func (e *DirectoryError) Error() string {
	return fmt.Sprintf("%v: %s: %s", ErrForeignDirectory, e.Dir, e.Rule)
}
func (e *DirectoryError) Is(target error) bool { return target == ErrForeignDirectory }
func (e *DirectoryError) As(target any) bool   { return base.AsPublic(e, target) }

func (e *OffsetOutOfRangeError) Error() string {
	return fmt.Sprintf("%v: topic %q partition %d: offset %d is not in [%d, %d]",
		ErrOffsetOutOfRange, e.Topic, e.Partition, e.Offset, e.LogStart, e.HighWatermark)
}
func (e *OffsetOutOfRangeError) Is(target error) bool { return target == ErrOffsetOutOfRange }
func (e *OffsetOutOfRangeError) As(target any) bool   { return base.AsPublic(e, target) }

func (e *LeaderError) Error() string {
	s := fmt.Sprintf("leat: topic %q partition %d %s", e.Topic, e.Partition, e.Rule)
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}
func (e *LeaderError) Unwrap() error      { return e.Err }
func (e *LeaderError) Retriable() bool    { return true }
func (e *LeaderError) As(target any) bool { return base.AsPublic(e, target) }

func (e *NotEnoughReplicasError) Error() string {
	return fmt.Sprintf("%v: topic %q partition %d: %d live, min.insync.replicas is %d", ErrNotEnoughReplicas, e.Topic, e.Partition, e.InSync, e.MinInSync)
}
func (e *NotEnoughReplicasError) Retriable() bool      { return true }
func (e *NotEnoughReplicasError) Is(target error) bool { return target == ErrNotEnoughReplicas }
func (e *NotEnoughReplicasError) As(target any) bool   { return base.AsPublic(e, target) }

// WithTopic annotates err with a topic name.
func WithTopic(topic string, err error) error { return &TopicError{topic, err} }

// TopicError is the error type that WithTopic returns.
type TopicError struct {
	Topic string
	Err   error
}

func (e *TopicError) Error() string { return fmt.Sprintf("topic %q: %v", e.Topic, e.Err) }

func (e *TopicError) Unwrap() error { return e.Err }

// NoPartition returns ErrUnknownPartition, annotated with the topic's partition range.
func NoPartition(topic string, has int, number int32) error {
	return fmt.Errorf("%w: topic %q has partitions 0 to %d, not %d", ErrUnknownPartition, topic, has-1, number)
}

// IsRetriable reports whether err is transient.
func IsRetriable(err error) bool {
	var r interface{ Retriable() bool }
	return errors.As(err, &r) && r.Retriable()
}

// ErrNoQuorum is exported by the root package under the same name.
var ErrNoQuorum = errors.New("leat: no quorum")

// ErrAuthenticationRequired is exported by the root package under the same name.
var ErrAuthenticationRequired = errors.New("leat: clients must authenticate")

// ErrNotReady is matched by the error of a node that is starting or catching up.
var ErrNotReady = errors.New("leat: not ready")

// MapError returns ErrClosed for the error of a closed store. If err wraps an error that describes the whole
// failure, such as a ConfigError, it returns that one without the context that internal layers have added.
func MapError(err error) error {
	switch about, ok := err.(*TopicError); {
	case err == nil:
		return nil
	case errors.Is(err, storetype.ErrClosed):
		return ErrClosed
	case ok:
		return WithTopic(about.Topic, MapError(about.Err))
	}
	if e, ok := errors.AsType[*ConfigError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*DirectoryError](err); ok {
		return e
	}
	return err
}

// ErrInvalidRecord is matched by an *InvalidRecordError.
var ErrInvalidRecord = errors.New("leat: invalid record")

// InvalidRecordError is converted to the root package's error of the same name.
type InvalidRecordError struct{ Topic, Rule string }

func (e *InvalidRecordError) Error() string {
	return fmt.Sprintf("%v: topic %q: %s", ErrInvalidRecord, e.Topic, e.Rule)
}

// As makes errors.As find the public error.
func (e *InvalidRecordError) As(target any) bool { return base.AsPublic(e, target) }

// Is makes errors.Is match ErrInvalidRecord.
func (e *InvalidRecordError) Is(target error) bool { return target == ErrInvalidRecord }

// LeaderTimestampError returns the error for a timestamp that the sender's clock allows, but not that of the leader.
func LeaderTimestampError(topic string, leader base.NodeID, cause error) *InvalidRecordError {
	return &InvalidRecordError{Topic: topic, Rule: fmt.Sprintf("by the clock of the leader, node %d, a timestamp exceeds "+
		"message.timestamp.after.max.ms or message.timestamp.before.max.ms; the record became too old before it arrived, or the nodes' clocks differ: %v", leader, cause)}
}

// RetryTimeouts calls f again while it fails because a request between nodes has reached its own time limit. It
// is for calls that wait as long as ctx allows.
func RetryTimeouts(ctx context.Context, f func() error) error {
	for {
		if err := f(); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		if err := base.Sleep(ctx, base.SystemClock{}, base.LeaderBackoffMax); err != nil {
			return err
		}
	}
}

// ErrReadOnly is leat.ErrReadOnly.
var ErrReadOnly = errors.New("leat: the Log is open read-only")
