package leat

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/consume"
	"github.com/leatlog/leat/internal/topicconfig"
)

// A Start returns the offset at which a consumer starts reading a partition. Use [Earliest],
// [Latest], [AtOffset] or [AtTime], or write your own, for example to resume from externally stored
// offsets.
//
// It is called once per partition, on the goroutine that assigns the partition. A panic is returned
// as the error of the assigning call.
type Start func(p *Partition) (Offset, error)

// on adapts the Start, which may be user code, to the partitions of l. It converts a panic into an error.
func (s Start) on(l *Log) consume.Start {
	return func(ctx context.Context, entry *catalog.Partition, committed bool) (at Offset, err error) {
		p := l.partition(entry).forStart(ctx, committed)
		defer l.callouts.Enter(p)()
		defer func() {
			if v := recover(); v != nil {
				err = entry.MapError(fmt.Errorf("Start function panicked: %v", v))
			}
		}()
		return s(p)
	}
}

// Earliest starts at the log start offset. A cluster node without a replica of the partition
// queries the leader, as [Latest] does. A node with a replica uses the replica's log start offset,
// which may lag, for example just after a restart. The consumer may then read records that were
// just deleted, or find its offset out of range; see [WithResetPolicy].
func Earliest(p *Partition) (Offset, error) {
	low, _, err := p.bounds(p.startContext())
	return low, err
}

// Latest starts after the last record present when the partition is assigned. If a transaction is
// open, it starts at the last stable offset unless the consumer uses [WithUncommitted].
//
// In a cluster it queries the partition's leader until the assigning call's context is done, or for
// 5 s in calls without a context, such as NewConsumer, AddPartitions and SeekToEnd. If no leader
// responds in time, it returns a [*LeaderError].
func Latest(p *Partition) (Offset, error) {
	return p.end(p.startContext(), p.committed)
}

// AtOffset starts at offset o, which must not be negative. If o is out of range, the consumer's
// reset policy applies.
func AtOffset(o Offset) Start {
	return func(*Partition) (Offset, error) { return o, nil }
}

// AtTime starts at the first record with a timestamp at or after t, or at the end of the partition
// if there is none. A cluster node without a replica queries the leader as [Latest] does, twice if
// there is no such record.
func AtTime(t time.Time) Start {
	return func(p *Partition) (Offset, error) {
		o, _, err := p.offsetForTime(p.startContext(), t)
		return o, err
	}
}

// ResetPolicy determines what a consumer does when its position is out of range, because retention
// or DeleteRecords removed the offset or because it has not been written yet. Kafka's
// auto.offset.reset.
type ResetPolicy uint8

// The reset policies.
const (
	// ResetNone makes Poll return an [*OffsetOutOfRangeError] until Seek moves the position. It is
	// the default for a Consumer.
	ResetNone ResetPolicy = iota
	// ResetEarliest continues at the log start offset. It is the default for a ConsumerGroup.
	ResetEarliest
	// ResetLatest continues after the last record.
	ResetLatest
)

// resetPolicyNames is indexed by ResetPolicy.
var resetPolicyNames = []string{"none", "earliest", "latest"}

// String returns Kafka's spelling.
func (r ResetPolicy) String() string { return topicconfig.EnumString(resetPolicyNames, r) }

// ConsumerOption configures a [Consumer].
type ConsumerOption func(*consumerConfig)

type consumerConfig struct {
	consume.Options
	assign     []topicAssignment
	start      Start
	startGiven bool // by StartAt
}

// topicAssignment holds the arguments of one Assign.
type topicAssignment struct {
	topic      string
	partitions []int32 // empty means all
}

func defaultConsumerConfig() consumerConfig {
	return consumerConfig{Options: consume.DefaultOptions(), start: Earliest}
}

// Assign assigns partitions of a topic to the consumer. It may be given more than once.
//
// With no partitions, it assigns the whole topic. Partitions added later are then read from their
// first record, regardless of [StartAt]. If the topic is deleted and recreated, Poll reports
// [ErrTopicDeleted] and reads the new topic from its start.
func Assign(topic string, partitions ...int32) ConsumerOption {
	a := topicAssignment{topic: topic, partitions: slices.Clone(partitions)}
	return func(c *consumerConfig) { c.assign = append(c.assign, a) }
}

// StartAt sets where the consumer starts in each partition. The default is [Earliest], unlike in
// Kafka, whose consumers follow auto.offset.reset and start at the end by default.
func StartAt(s Start) ConsumerOption {
	return func(c *consumerConfig) { c.start, c.startGiven = s, true }
}

// WithResetPolicy sets the policy for out-of-range offsets (auto.offset.reset). The default is
// ResetNone for a Consumer and ResetEarliest for a ConsumerGroup.
func WithResetPolicy(r ResetPolicy) ConsumerOption {
	return func(c *consumerConfig) { c.Reset = consume.ResetPolicy(r) }
}

// WithMaxPollRecords sets the maximum number of records returned by a Poll that has no limit of its
// own (max.poll.records). Default 500; 1 to 1048576.
func WithMaxPollRecords(n int) ConsumerOption {
	return func(c *consumerConfig) { c.MaxPollRecords = n }
}

// WithRecordReuse saves allocations by making each Poll overwrite the slice that the previous Poll
// returned. No goroutine may use that slice, or any part of it, once the next Poll starts. Keys,
// values, headers and copies of a Record remain valid.
func WithRecordReuse() ConsumerOption { return func(c *consumerConfig) { c.Reuse = true } }

// WithUncommitted makes the consumer also read the records of open and aborted transactions
// (isolation.level=read_uncommitted, Kafka's default). By default, a consumer reads only up to the
// last stable offset and skips aborted records.
func WithUncommitted() ConsumerOption { return func(c *consumerConfig) { c.Uncommitted = true } }

// WithMaxPollBytes makes a Poll stop fetching once it has read n bytes, measured as stored
// (fetch.max.bytes). Default 50 MiB; 1 byte to 1 GiB. A Poll also stops opening batches once it has
// decompressed 64 MiB.
func WithMaxPollBytes(n int) ConsumerOption { return func(c *consumerConfig) { c.MaxPollBytes = n } }

// WithFetchBytes sets approximately how much is read from one partition before moving to the next
// (max.partition.fetch.bytes). A larger batch is still read in full. A consumer buffers one such
// fetch and decompresses it one batch at a time. Default 1 MiB; 1 byte to 1 GiB.
func WithFetchBytes(n int) ConsumerOption { return func(c *consumerConfig) { c.FetchBytes = n } }

func (c *consumerConfig) validate() error {
	if c.start == nil {
		return &ConfigError{Property: "StartAt", Value: "nil", Rule: "must be a function"}
	}
	return public(c.Validate())
}
