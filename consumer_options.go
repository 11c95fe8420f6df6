package leat

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// A Start tells at which offset of a partition a consumer begins. Earliest and
// Latest are Starts, AtOffset and AtTime make some, and a program may bring its
// own, for instance one that reads offsets which it stored itself. It is called
// once for each partition, on the goroutine that assigns it. A panic of it is the
// error of the call that assigns.
type Start func(p *Partition) (Offset, error)

// in calls the Start, which may be a function of the program's, for a partition.
func (s Start) in(p *Partition) (at Offset, err error) {
	defer p.topic.log.callouts.Enter(p)()
	defer func() {
		if v := recover(); v != nil {
			err = p.mapError(fmt.Errorf("the Start panicked: %v", v))
		}
	}()
	return s(p)
}

// Earliest begins at the first record that there is. In a cluster the leader is asked as
// by Latest, where this node has no replica.
func Earliest(p *Partition) (Offset, error) {
	low, _, err := p.bounds(p.asked())
	return low, err
}

// Latest begins behind the last record that there is when the partition is
// assigned, or at the first of an open transaction, unless the consumer has WithUncommitted. In a cluster its leader is asked, until the ctx of the call ends that the
// Start is for; for 5 s where that has none, as NewConsumer, AddPartitions and SeekToEnd.
// Where no leader answers in time the error is a *LeaderError.
func Latest(p *Partition) (Offset, error) {
	return p.end(p.asked(), p.committed)
}

// AtOffset begins at an offset, 0 or more. If the partition does not have it,
// the consumer's reset policy decides.
func AtOffset(o Offset) Start {
	return func(*Partition) (Offset, error) { return o, nil }
}

// AtTime begins at the first record whose timestamp is t or later; where there
// is none, behind the last record. In a cluster the leader is asked as by Latest, where
// this node has no replica; twice if there is no such record.
func AtTime(t time.Time) Start {
	return func(p *Partition) (Offset, error) {
		o, _, err := p.offsetForTime(p.asked(), t)
		return o, err
	}
}

// ResetPolicy says what a consumer does at an offset that its partition does not
// have, because retention or DeleteRecords removed it or because it is in the
// future. Kafka's auto.offset.reset.
type ResetPolicy uint8

// The reset policies.
const (
	// ResetNone makes Poll return an *OffsetOutOfRangeError and leaves the
	// position; Seek moves it. The default of a Consumer.
	ResetNone ResetPolicy = iota
	// ResetEarliest goes on at the first record that there is. The default of a
	// ConsumerGroup.
	ResetEarliest
	// ResetLatest goes on behind the last record that there is.
	ResetLatest
)

// resetPolicyNames is indexed by ResetPolicy.
var resetPolicyNames = []string{"none", "earliest", "latest"}

// String returns Kafka's spelling.
func (r ResetPolicy) String() string { return enumString(resetPolicyNames, r) }

// ConsumerOption sets something of a Consumer.
type ConsumerOption func(*consumerConfig)

type consumerConfig struct {
	assign         []topicAssignment
	start          Start
	startGiven     bool // by StartAt
	reset          ResetPolicy
	reuse          bool
	uncommitted    bool
	maxPollRecords int
	maxPollBytes   int
	fetchBytes     int
	// beforeWait is called by a Poll that has found nothing, before it waits. Its error ends the Poll.
	beforeWait func(ctx context.Context) error
}

// topicAssignment is what one Assign said.
type topicAssignment struct {
	topic      string
	partitions []int32 // none for all
}

const (
	defaultMaxPollRecords = 500
	maxPollRecordsMax     = 1 << 20
	defaultMaxPollBytes   = 50 << 20
	defaultFetchBytes     = 1 << 20
	fetchBytesMax         = 1 << 30
)

func defaultConsumerConfig() consumerConfig {
	return consumerConfig{
		start:          Earliest,
		maxPollRecords: defaultMaxPollRecords,
		maxPollBytes:   defaultMaxPollBytes,
		fetchBytes:     defaultFetchBytes,
	}
}

// Assign makes the consumer read partitions of a topic; without any, the whole topic:
// partitions that it gets later are read too, from their first record on, wherever the
// consumer began, and so is a topic that is made anew after this one was deleted, which
// Poll tells with an ErrTopicDeleted. Several Assign add up.
func Assign(topic string, partitions ...int32) ConsumerOption {
	a := topicAssignment{topic: topic, partitions: slices.Clone(partitions)}
	return func(c *consumerConfig) { c.assign = append(c.assign, a) }
}

// StartAt says where the consumer begins in each partition. Default Earliest.
// Kafka's consumers begin where auto.offset.reset says, by default at the end.
func StartAt(s Start) ConsumerOption {
	return func(c *consumerConfig) { c.start, c.startGiven = s, true }
}

// WithResetPolicy says what happens at an offset that a partition does not have
// (auto.offset.reset). Default ResetNone, and ResetEarliest for a member of a group.
func WithResetPolicy(r ResetPolicy) ConsumerOption { return func(c *consumerConfig) { c.reset = r } }

// WithMaxPollRecords bounds what a Poll returns that is not told a number
// (max.poll.records). Default 500; 1 to 1048576.
func WithMaxPollRecords(n int) ConsumerOption {
	return func(c *consumerConfig) { c.maxPollRecords = n }
}

// WithRecordReuse makes each Poll overwrite the slice that the one before returned, which
// spares its memory: for a loop that keeps neither the slice nor a part of it, and hands none
// to a goroutine, across its next Poll. Keys, values, headers and copies of a Record stay
// valid.
func WithRecordReuse() ConsumerOption { return func(c *consumerConfig) { c.reuse = true } }

// WithUncommitted makes the consumer read what the producers of transactions have not committed, or
// have aborted, as well (isolation.level=read_uncommitted, Kafka's default). Without it the records of
// a transaction come once it is committed, those of an aborted one never, and a partition is read up
// to where its oldest open transaction begins.
func WithUncommitted() ConsumerOption { return func(c *consumerConfig) { c.uncommitted = true } }

// WithMaxPollBytes makes a Poll read no further partition once it has read n
// bytes, counted as they are stored (fetch.max.bytes). Default 50 MiB; 1 to 1 GiB.
// A Poll also opens no further batch once it has decompressed 64 MiB.
func WithMaxPollBytes(n int) ConsumerOption { return func(c *consumerConfig) { c.maxPollBytes = n } }

// WithFetchBytes is about how much is read of a partition at a time before it is
// the next one's turn (max.partition.fetch.bytes); a batch that is larger is read
// whole. A consumer holds one such piece, unpacked batch by batch. Default
// 1 MiB; 1 to 1 GiB.
func WithFetchBytes(n int) ConsumerOption { return func(c *consumerConfig) { c.fetchBytes = n } }

func (c *consumerConfig) validate() error {
	bad := func(name string, value int, rule string) error {
		return &ConfigError{Property: name, Value: strconv.Itoa(value), Rule: rule}
	}
	switch {
	case c.start == nil:
		return &ConfigError{Property: "StartAt", Value: "nil", Rule: "must be a function"}
	case int(c.reset) >= len(resetPolicyNames):
		return bad("auto.offset.reset", int(c.reset), "must be ResetNone, ResetEarliest or ResetLatest")
	case c.maxPollRecords < 1 || c.maxPollRecords > maxPollRecordsMax:
		return bad("max.poll.records", c.maxPollRecords, "must be from 1 to 1048576")
	case c.maxPollBytes < 1 || c.maxPollBytes > fetchBytesMax:
		return bad("fetch.max.bytes", c.maxPollBytes, "must be from 1 to 1073741824 bytes")
	case c.fetchBytes < 1 || c.fetchBytes > fetchBytesMax:
		return bad("max.partition.fetch.bytes", c.fetchBytes, "must be from 1 to 1073741824 bytes")
	}
	return nil
}
