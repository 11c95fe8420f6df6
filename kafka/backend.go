package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Backend is what the listener serves: a Log, standalone or a node of a cluster.
//
// # How a cluster is seen
//
// A node knows the whole cluster's metadata, as of some moment that is not long ago:
// [Backend.Cluster], [Backend.Topics] and [Topic.Placements] answer from memory, on
// every node alike. What a node stores it knows better: [Topic.Locate] tells, as of now,
// who leads a partition and what this node has of it. The listener itself turns these into
// Kafka's answers:
//
//   - Produce, ListOffsets, OffsetForLeaderEpoch, DeleteRecords and DescribeProducers are
//     served where Location.Leader is this node, else answered NOT_LEADER_OR_FOLLOWER,
//     with the leader and where it is in the versions that tell it (KIP-951).
//   - A leader epoch of the client's that is not the Location's gets FENCED_LEADER_EPOCH or
//     UNKNOWN_LEADER_EPOCH (KIP-320).
//   - Fetch is served by every node that has a Location.Replica, up to its high
//     watermark: what a follower applied (KIP-392). A leader names a follower in sync
//     that is in the client's rack, if it is not itself.
//   - What changes the metadata (topics, configs, reassignments, elections) is taken by
//     every node: a method that cannot do it here passes it on and waits. NOT_CONTROLLER is
//     never answered.
//   - The group APIs go to [Backend.ServeGroup] on every node, which answers
//     NOT_COORDINATOR for a group that is coordinated elsewhere.
//
// # Errors
//
// The listener tells an error by [CodeOf] first, which knows the errors of this package
// ([ErrNotLeader] and the others, and *[Error] for any code with a text), then by what
// the store and its batches return, then by [Backend.Code].
//
// # Concurrency
//
// All methods may be called concurrently. Those with a context may block until it ends;
// those without do not block but for a lock. Calls that change something return once that
// is durable, and visible on this node. Slices that are returned may be shared: nobody
// writes to them.
type Backend interface {
	// Code tells an error of the backend in Kafka's terms.
	Code(err error) Code
	// Text is what a client is told of an error of the backend.
	Text(err error) string
	// Clock is the Log's clock.
	Clock() base.Clock

	// Book has the users, rules and quotas that are stored.
	Book() *access.Book

	// NodeID is this node's id, which does not change.
	NodeID() int32
	// Cluster describes the nodes of the cluster; a standalone Log is one.
	Cluster() Cluster
	// NodeConfig returns what this node is set to where it is configured, by Kafka's names
	// of a broker's properties. The listener adds its own limits, and Configs. The slice is
	// the caller's.
	NodeConfig() []ConfigEntry
	// Membership returns what manages the nodes of the cluster, nil on a standalone
	// Log. Which of the two it is does not change.
	Membership() Membership
	// LogDir describes where this node keeps its partitions.
	LogDir(ctx context.Context) (LogDir, error)

	// Topic and TopicByID return nil if there is no such topic; Topics returns all
	// in the order of their names.
	Topic(name string) Topic
	TopicByID(id [16]byte) Topic
	Topics() []Topic
	// UseTopic is Topic, and makes the topic if create is set and the Log is set to do so
	// (auto.create.topics.enable). The error tells a name that no topic can have from one
	// that none has.
	UseTopic(ctx context.Context, name string, create bool) (Topic, error)
	// MakesTopics tells whether the Log is set to do so.
	MakesTopics() bool
	// CheckNewTopic returns why there can be no new topic of a name: there is one, or one that
	// is the same but for '.' and '_', or no topic can have it.
	CheckNewTopic(name string) error
	// CreateTopic makes a topic that CheckNewTopic has nothing against, or with validateOnly
	// tells what it would be like.
	CreateTopic(ctx context.Context, t NewTopic, validateOnly bool) (CreatedTopic, error)
	// DeleteTopic removes a topic, that one and not another of its name.
	DeleteTopic(ctx context.Context, t Topic) error
	// AddPartitions makes a topic have total partitions. assignment is nil, or has the
	// replicas of each new one.
	AddPartitions(ctx context.Context, name string, total int32, assignment [][]int32, validateOnly bool) error
	// Configs returns all properties of a group, or what was set for a node while it ran. An
	// empty name of a node stands for all nodes. The slice is the caller's.
	Configs(kind kmsg.ConfigResourceType, name string) ([]ConfigEntry, error)
	// AlterConfigs changes properties of a topic, a group, a node or with an empty name all
	// nodes: all of the changes or none.
	AlterConfigs(ctx context.Context, kind kmsg.ConfigResourceType, name string, a ConfigAlteration) error
	// Configured returns the names of the groups, or of the nodes, that have configs of their
	// own, in their order.
	Configured(kind kmsg.ConfigResourceType) []string
	// DeleteRecords moves the log start of a partition that this node leads and
	// returns where it is; -1 stands for the high watermark.
	DeleteRecords(ctx context.Context, t Topic, partition int32, before base.Offset) (base.Offset, error)

	// Append stores batches in partitions that this node leads. It returns when every
	// one of them is readable, and durable as its topic wants it, or has failed: an
	// error of the call is one of all batches whose Err is nil.
	//
	// hooks.Enqueued is called exactly once, in any case, when the order of the batches
	// against those of later calls is settled: a connection reads on then, so that
	// requests in flight keep their order. hooks.Applied may be called before the
	// batches are durable, for acks=0 and acks=1; a cluster does not, where acks=1 is
	// acks=all. timeout is the client's (timeout.ms) and bounds the wait for other nodes
	// by context.DeadlineExceeded; the batches may be stored all the same.
	Append(ctx context.Context, appends []*Append, timeout time.Duration, hooks store.AppendHooks) error
	// ReadBarrier returns when each of the replicas, which this node leads, shows all
	// that was acknowledged before the call, so that what it tells is linearizable. It
	// returns nil, or for each an error or nil; *NotLeaderError if this node leads no
	// longer. Standalone there is nothing to wait for.
	ReadBarrier(ctx context.Context, replicas []Replica) []error
	// SettleLeaders waits, a moment at most, while a node that was lost just now still
	// counts as the leader of partitions: a client that asks who leads then would be sent
	// to it.
	SettleLeaders(ctx context.Context)
	// NewProducerID returns an id that no producer ever has again.
	NewProducerID(ctx context.Context) (int64, error)

	// Coordinator returns the node that coordinates a group, or
	// ErrCoordinatorNotAvailable while there is none.
	Coordinator(ctx context.Context, group string) (node int32, err error)
	// ServeGroup answers a request to the group coordinator: one of the group APIs that
	// this package advertises. For each group that it names and this node does not
	// coordinate the answer has the code of ErrNotCoordinator, while its state is
	// loaded that of ErrCoordinatorLoading. ListGroups has this node's groups only. It returns
	// nil for a late request, which its client has abandoned (see Client.Arrivals): the connection
	// is closed without a response.
	ServeGroup(ctx context.Context, c Client, req kmsg.Request) kmsg.Response

	// Transactions returns what coordinates transactions, nil if the backend has none. Which of the
	// two it is does not change.
	Transactions() Transactions

	// ElectLeaders moves leaders, and returns when this node knows the new ones, or after
	// timeout. partitions is nil for all: the result then has only those for which there was
	// something to do. The errors are *Errors: with ElectionNotNeeded for a leader that is the
	// right one already, PreferredLeaderNotAvailable, RequestTimedOut, or InvalidRequest for an
	// unclean election.
	ElectLeaders(ctx context.Context, kind ElectionType, partitions []TopicPartition, timeout time.Duration) ([]PartitionResult, error)
	// AlterReassignments begins to move replicas to other nodes, or cancels that. It
	// returns an error or nil for each. What moves together (the partitions of one shard)
	// has to be asked for together, with the same replicas: a part of it is refused with
	// InvalidReplicaAssignment and a text that names the rest. The replicas that a
	// partition has already are no change, and no error.
	AlterReassignments(ctx context.Context, list []Reassignment, o ReassignOptions) (each []error, err error)
	// Reassignments returns what AlterReassignments began and has not ended yet, of
	// these partitions or, if the list is nil, of all.
	Reassignments(ctx context.Context, partitions []TopicPartition) ([]OngoingReassignment, error)
}

// Topic is a topic of the backend. It stays the handle of this very topic: once it is
// deleted, Locate says so.
type Topic interface {
	Name() string
	UniqueID() [16]byte
	IsInternal() bool
	NumPartitions() int
	// Placements tells for each partition, by its number, which nodes have it.
	Placements() []Placement
	// Locate tells who leads a partition and what this node has of it. The error is one
	// for UNKNOWN_TOPIC_OR_PARTITION, or for a replica of this node that cannot be used.
	Locate(partition int32) (Location, error)
	// Resting tells of a partition without opening it, which takes memory for as long as the node
	// runs. ok is false for one that is open or cannot be told of: ask Locate then.
	Resting(partition int32) (r Resting, ok bool)
	// Rules returns what produced batches have to obey now.
	Rules() Rules
	// Configs returns the config, by name. The slice is the caller's.
	Configs() []ConfigEntry
	// Sizes returns what this node stores of the topic, by partition, in ascending
	// order. It may read from disk.
	Sizes(ctx context.Context) ([]ReplicaSize, error)
}

// Replica is what a node has of a partition. There is one per partition and node, so
// that replicas can be compared and be keys of a map.
type Replica interface {
	// Read finds the batches from the one that holds offset from on, up to the high
	// watermark and to about maxBytes; at least one batch if there is one. Errors are
	// those of the store's Partition.Read.
	Read(f *store.Fetch, from base.Offset, maxBytes int) error
	// HighWatermark is the offset after the last record that this replica may show: on
	// a follower, what it applied. LogStart is the first one.
	HighWatermark() base.Offset
	LogStart() base.Offset
	// LastStable is the last stable offset: transactions that began below it have ended.
	LastStable() base.Offset
	// MaxTimestamp is the highest timestamp of a record in milliseconds, or -1.
	MaxTimestamp() int64
	// RecordForTime returns the first record whose timestamp is ms or later; found is
	// false without one. It unpacks with d, which it does not keep.
	RecordForTime(d *recordbatch.Decompressor, ms int64) (at base.Offset, timestamp int64, found bool, err error)
	// EpochEnd returns the largest leader epoch that is not above the given one and has
	// records, and the offset after its last. Without such it returns the given one and
	// where the log goes on; for a negative epoch -1 and -1 (KIP-101).
	EpochEnd(epoch base.LeaderEpoch) (base.LeaderEpoch, base.Offset, error)
	// EpochAt returns the leader epoch in which the record of an offset was appended, or the
	// one before it; -1 without any.
	EpochAt(offset base.Offset) (base.LeaderEpoch, error)
	// Producers returns the idempotent producers that are remembered, by ascending id.
	Producers(ctx context.Context) ([]ProducerState, error)
	// Transaction returns where the open transaction of a producer began here, or -1, and where its
	// last one ended, or -1. Ask before a coordinator is asked for the producer: Append.Ended.
	Transaction(producerID int64) (first, ended base.Offset)
	// Watch makes the replica send on c, without blocking, whenever the high watermark
	// or the log start moved, the leader or its epoch changed, or the replica went away.
	// c has room for one. Unwatch ends one Watch of c.
	Watch(c chan<- struct{})
	Unwatch(c chan<- struct{})
}

// Client is who sent a request.
type Client struct {
	ID   string // what it calls itself
	Host string // its address, without the port
	// Connected is when its connection was accepted.
	Connected time.Time
	// Sight is which topics it may know of, where it subscribes by a pattern.
	Sight *access.Sight

	conn *conn // nil unless a listener serves the client
}
