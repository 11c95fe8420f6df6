package scenario

import (
	"context"
	"errors"
	"fmt"
)

// Failure classifies the errors that scenarios expect.
type Failure int

const (
	// Other is any error not listed below.
	Other Failure = iota
	// TopicExists is TOPIC_ALREADY_EXISTS (36).
	TopicExists
	// UnknownTopic is UNKNOWN_TOPIC_OR_PARTITION (3).
	UnknownTopic
	// TooLarge is MESSAGE_TOO_LARGE (10).
	TooLarge
	// TopicDenied is TOPIC_AUTHORIZATION_FAILED (29).
	TopicDenied
	// GroupDenied is GROUP_AUTHORIZATION_FAILED (30).
	GroupDenied
	// AuthenticationFailed is SASL_AUTHENTICATION_FAILED (58).
	AuthenticationFailed
)

// Protocol is a consumer group protocol.
type Protocol string

const (
	// Classic is JoinGroup and SyncGroup.
	Classic Protocol = "classic"
	// Consumer is ConsumerGroupHeartbeat (KIP-848).
	Consumer Protocol = "consumer"
)

// Position is the starting point of a read: Offset or, if Millis is not 0, the first record with a
// timestamp of at least Millis.
type Position struct {
	Offset int64
	Millis int64
}

// ProduceConfig holds producer settings.
type ProduceConfig struct {
	Codec      string // none, gzip, snappy, lz4, zstd
	Idempotent bool
}

// Producer sends records one at a time.
type Producer interface {
	// Send sends a record, with retries, and waits until it is acknowledged with acks=all.
	Send(ctx context.Context, topic string, r Record) error
	// Idempotent reports whether retries are deduplicated.
	Idempotent() bool
	Close() error
}

// Member is a consumer group member that runs in the background.
type Member interface {
	// Partitions returns the member's current assignment, sorted.
	Partitions() []int
	// Records delivers the consumed records until the member stops.
	Records() <-chan Record
	// Commit commits the offset of the next record to read.
	Commit(ctx context.Context, partition int, offset int64) error
	// Close leaves the group.
	Close() error
}

// Client adapts a Kafka library to the scenarios.
type Client interface {
	// CreateTopic creates a topic with the replication factor of Env.
	CreateTopic(ctx context.Context, topic string, partitions int, config map[string]string) error
	// CountPartitions returns a topic's partition count without auto-creating the topic.
	CountPartitions(ctx context.Context, topic string) (int, error)
	// Simple produces a record with default settings, as the library's README shows, and returns
	// its offset. The topic may need to be auto-created.
	Simple(ctx context.Context, topic string, value string) (int64, error)
	// Produce sends records with acks=all, in one batch if the library allows it.
	Produce(ctx context.Context, topic string, cfg ProduceConfig, recs []Record) error
	// NewProducer returns the failover producer. It uses acks=all, is idempotent if the library
	// supports it, and retries for at least a minute.
	NewProducer(ctx context.Context) (Producer, error)
	// Read reads n records of a partition.
	Read(ctx context.Context, topic string, partition int, from Position, n int) ([]Record, error)
	// Join starts a group member that begins at the earliest offset and does not auto-commit.
	Join(ctx context.Context, protocol Protocol, group, topic string) (Member, error)
	// Follow runs a group consumer loop as the library's documentation shows. It passes each record
	// to f and commits when f asks for it. It returns only on failure.
	Follow(ctx context.Context, protocol Protocol, group, topic string, f Follower) error
	// Unknown uses a nonexistent topic without auto-creating it and returns the error.
	Unknown(ctx context.Context, topic string) error
	// Admin makes the admin calls that the library supports, checks the responses, and returns the
	// names of the calls. The topic has 2 partitions with 20 Samples each. The group is empty and
	// has committed offset 7 for partition 0.
	Admin(ctx context.Context, topic, group string) (calls []string, err error)
	// Failure classifies an error of the library.
	Failure(err error) Failure
}

// notApplicable is the error for a feature that a library lacks.
type notApplicable struct{ reason string }

func (e *notApplicable) Error() string { return e.reason }

// NotApplicable returns the error with which a Client reports a feature that its library lacks.
func NotApplicable(format string, args ...any) error {
	return &notApplicable{fmt.Sprintf(format, args...)}
}

func isNotApplicable(err error) bool {
	var na *notApplicable
	return errors.As(err, &na)
}
