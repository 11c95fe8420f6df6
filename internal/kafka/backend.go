package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// Backend is the storage and metadata behind a [Server]: a standalone Log or a cluster node.
//
// # Cluster view
//
// Every node has a recent copy of the cluster metadata, from which [Backend.Cluster],
// [Backend.Topics] and [Topic.Placements] are served in memory. [Topic.Locate] is more current: it
// returns a partition's present leader and the local replica. The server derives Kafka's behavior
// from these methods:
//
//   - Produce, ListOffsets, OffsetForLeaderEpoch, DeleteRecords and DescribeProducers are served if
//     Location.Leader is this node. Otherwise they fail with NOT_LEADER_OR_FOLLOWER, along with the
//     leader and its endpoint in versions that support them (KIP-951).
//   - A client leader epoch that differs from the Location's fails with FENCED_LEADER_EPOCH or
//     UNKNOWN_LEADER_EPOCH (KIP-320).
//   - Any node with a Location.Replica serves Fetch up to its high watermark, which on a follower
//     is what it has applied (KIP-392). A leader outside the client's rack redirects the client to
//     an in-sync follower in that rack.
//   - Every node accepts metadata changes (topics, configs, reassignments, elections). A method
//     that cannot apply the change locally forwards it and waits. NOT_CONTROLLER is never returned.
//   - On every node, the group APIs go to [Backend.ServeGroup], which returns NOT_COORDINATOR for a
//     group that another node coordinates.
//   - ShareFetch and ShareAcknowledge are served like Produce.
//
// # Errors
//
// The server maps an error to a code in three steps: [CodeOf], which knows this package's errors
// ([ErrNotLeader] and the other sentinels, and *[Error] for an arbitrary code and message); then
// the store and record batch errors; then [Backend.Code].
//
// # Concurrency
//
// All methods must be safe for concurrent use. Methods that take a context may block until it is
// done; the others block only on locks. A mutation returns once it is durable and visible on this
// node. Returned slices may be shared and must not be modified.
type Backend interface {
	Shares
	Extensions

	// Code returns the Kafka error code for a backend error.
	Code(err error) kafkatype.Code
	// Text returns the message that clients receive for a backend error.
	Text(err error) string
	// Clock returns the Log's clock.
	Clock() base.Clock

	// Book returns the cache of stored users, ACLs and quotas.
	Book() *access.Book

	// NodeID returns this node's ID, which never changes.
	NodeID() int32
	// Cluster describes the cluster's nodes. A standalone Log is a single node.
	Cluster() kafkatype.Cluster
	// NodeConfig returns this node's static configuration under Kafka's broker property names. The
	// server adds its own limits and the result of Configs. The caller owns the slice.
	NodeConfig() []kafkatype.ConfigEntry
	// Membership returns the cluster's membership manager. It always returns nil for a standalone
	// Log, and never otherwise.
	Membership() kafkatype.Membership
	// LogDir describes this node's data directory.
	LogDir(ctx context.Context) (kafkatype.LogDir, error)

	// Topic and TopicByID return nil if the topic does not exist. Topics returns all topics, sorted
	// by name.
	Topic(name string) Topic
	TopicByID(id [16]byte) Topic
	Topics() []Topic
	// UseTopic is like Topic, but creates a missing topic if create is set and the Log allows it
	// (auto.create.topics.enable). The error distinguishes an invalid name from an unknown topic.
	UseTopic(ctx context.Context, name string, create bool) (Topic, error)
	// MakesTopics reports whether the Log creates topics automatically.
	MakesTopics() bool
	// CheckNewTopic returns an error if a topic cannot be created under name: the topic exists, the
	// name collides with another that differs only in '.' and '_', or the name is invalid.
	CheckNewTopic(name string) error
	// CreateTopic creates a topic whose name passed CheckNewTopic. With validateOnly it only
	// returns what would be created.
	CreateTopic(ctx context.Context, t NewTopic, validateOnly bool) (CreatedTopic, error)
	// DeleteTopic deletes t. It never deletes another topic with the same name. ofAggregate is wire.IsAggregateDeletion.
	DeleteTopic(ctx context.Context, t Topic, ofAggregate bool) error
	// AddPartitions increases a topic's partition count to total. assignment is nil or lists the
	// replicas of each new partition.
	AddPartitions(ctx context.Context, name string, total int32, assignment [][]int32, validateOnly bool) error
	// Configs returns all properties of a group, or the dynamic properties of a node. An empty node
	// name selects the cluster-wide defaults. The caller owns the slice.
	Configs(kind kmsg.ConfigResourceType, name string) ([]kafkatype.ConfigEntry, error)
	// AlterConfigs atomically changes properties of a topic, a group or a node. An empty node name
	// selects the cluster-wide defaults.
	AlterConfigs(ctx context.Context, kind kmsg.ConfigResourceType, name string, a ConfigAlteration) error
	// Configured returns the sorted names of the groups or nodes that have config overrides.
	Configured(kind kmsg.ConfigResourceType) []string
	// DeleteRecords advances the log start offset of a partition that this node leads, and returns
	// the new log start offset. A before of -1 means the high watermark.
	DeleteRecords(ctx context.Context, t Topic, partition int32, before base.Offset) (base.Offset, error)

	// Append stores batches in partitions that this node leads. It returns once every batch has
	// either failed or is readable and as durable as its topic requires. The returned error applies
	// to all batches whose Err is nil.
	//
	// hooks.Enqueued is always called exactly once, when the batches are ordered relative to those
	// of later calls. The connection then reads its next request, so in-flight requests keep their
	// order. The other hooks are nil.
	//
	// timeout is the client's timeout.ms and bounds the wait for other nodes. When it expires the
	// error is context.DeadlineExceeded, but the batches may still be stored.
	Append(ctx context.Context, appends []*kafkatype.Append, timeout time.Duration, hooks storetype.AppendHooks) error
	// ReadBarrier blocks until each of the replicas, which this node leads, reflects all writes
	// acknowledged before the call, so that subsequent reads are linearizable.
	//
	// It returns nil, or one possibly nil error per replica: a *NotLeaderError if this node has
	// lost leadership.
	ReadBarrier(ctx context.Context, replicas []kafkatype.Replica) []error
	// SettleLeaders waits briefly while a node that has just failed is still listed as a partition
	// leader, so that a Metadata response does not direct clients to that node.
	SettleLeaders(ctx context.Context)
	// NewProducerID allocates a producer ID that is never reused.
	NewProducerID(ctx context.Context) (int64, error)

	// Coordinator returns the node that coordinates a group, or ErrCoordinatorNotAvailable while
	// the group has no coordinator.
	Coordinator(ctx context.Context, group string) (node int32, err error)
	// ServeGroup serves a request of one of the group APIs that this package advertises. The
	// response has the code of ErrNotCoordinator for each group that this node does not coordinate,
	// and the code of ErrCoordinatorLoading while a group's state is loading. ListGroups lists only
	// this node's groups.
	//
	// It returns nil for a late request that its client has abandoned (see Client.Arrivals). The
	// server then closes the connection without a response.
	ServeGroup(ctx context.Context, c Client, req kmsg.Request) kmsg.Response

	// Transactions returns the transaction coordinator. It always returns nil if the backend has no
	// transactions, and never otherwise.
	Transactions() Transactions

	// ElectLeaders transfers partition leadership and blocks until this node knows the new leaders
	// or timeout expires. A nil partitions selects all partitions; the result then lists only those
	// that needed an election.
	//
	// The errors are of type *Error, with the code ElectionNotNeeded if the right replica already
	// leads, PreferredLeaderNotAvailable, RequestTimedOut, or InvalidRequest for an unclean
	// election.
	ElectLeaders(ctx context.Context, kind kafkatype.ElectionType, partitions []kafkatype.TopicPartition, timeout time.Duration) ([]kafkatype.PartitionResult, error)
	// AlterReassignments starts or cancels partition reassignments and returns one possibly nil
	// error per entry. The partitions of a shard move together and must be requested together, with
	// the same replicas. A partial request is rejected with InvalidReplicaAssignment and a message
	// that names the missing partitions. Requesting a partition's current replicas is a no-op.
	AlterReassignments(ctx context.Context, list []kafkatype.Reassignment, o kafkatype.ReassignOptions) (each []error, err error)
	// Reassignments returns the in-progress reassignments that AlterReassignments started for the
	// given partitions, or for all partitions if the list is nil.
	Reassignments(ctx context.Context, partitions []kafkatype.TopicPartition) ([]kafkatype.OngoingReassignment, error)
}

// Shares is the part of a Backend that serves share groups (KIP-932).
type Shares interface {
	// ShareConfig returns a group's settings, and whether its members may renew locks. It fails for
	// an invalid group ID.
	ShareConfig(group string) (c sharetype.Config, renewable bool, err error)
	// ShareTopics returns the topics in which a group may have state.
	ShareTopics(ctx context.Context, group string) ([]string, error)
	// ExchangeShare is sharetype.Leader.Exchange, for a partition that this node leads.
	ExchangeShare(ctx context.Context, t Topic, partition int32, group string, r sharetype.Request) (sharetype.Result, error)
	// CreatesDeadLetterTopic reports whether the group's first dead letter would create the topic.
	CreatesDeadLetterTopic(group, topic string) bool
	// AdoptedDeadLetterTopic returns the existing topic that the group would get by default if it were created now, or "".
	AdoptedDeadLetterTopic(ctx context.Context, group string) (string, error)
}

// Extensions is the part of a Backend that serves leat's additions to the protocol.
type Extensions interface {
	// NodeState returns the topic properties that describe the node. Clients get them only by name.
	NodeState() []kafkatype.ConfigEntry
	// ReadTable adds the requested rows to page until it is full, or serves an operation on a stream. It works on any node.
	ReadTable(ctx context.Context, req *tableapi.Request, page *tableapi.Builder) error
	// PollErasure serves a poll of package eraseapi.
	PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error)
	// ExportShares exports the state of share groups for a backup.
	ExportShares(ctx context.Context, req sharetype.ExportRequest) (sharetype.ExportResponse, error)
	// Redrive redrives the dead letters of a queue. It calls authorize, before it changes anything, with the topic that it
	// will read and those that it may write to.
	Redrive(ctx context.Context, group string, authorize func(from string, to []string) error) (int, error)
	// OperateQueue serves a request of package queueapi. It calls authorize before it reads or changes anything in a topic.
	OperateQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (queueapi.Response, error)
}

// Topic is a handle to one incarnation of a topic in the backend. After the topic is deleted,
// Locate returns an error.
type Topic interface {
	Name() string
	UniqueID() [16]byte
	IsInternal() bool
	// IsTiered reports the topic's remote.storage.enable.
	IsTiered() bool
	NumPartitions() int
	// Placements returns the replica placement of each partition, indexed by partition number.
	Placements() []kafkatype.Placement
	// Locate returns a partition's leader and local replica. The error maps to
	// UNKNOWN_TOPIC_OR_PARTITION, or reports that the local replica is unusable.
	Locate(partition int32) (kafkatype.Location, error)
	// Resting returns the state of an unopened partition without opening it, which would use memory
	// until the node stops. If the partition is open or its state is unavailable, ok is false and
	// the caller must use Locate.
	Resting(partition int32) (r kafkatype.Resting, ok bool)
	// Rules returns the current constraints on produced batches.
	Rules() Rules
	// Configs returns the topic's config, sorted by name. The caller owns the slice.
	Configs() []kafkatype.ConfigEntry
	// Sizes returns the sizes of the topic's local replicas in ascending partition order. It may
	// read from disk.
	Sizes(ctx context.Context) ([]kafkatype.ReplicaSize, error)
}

// Client identifies the sender of a request.
type Client struct {
	ID   string // client.id
	Host string // remote address, without the port
	// Connected is when the client's connection was accepted.
	Connected time.Time
	// Sight filters the topics that a pattern subscription can match to those that the client may
	// describe.
	Sight *access.Sight

	conn *conn // nil unless a listener serves the client
}
