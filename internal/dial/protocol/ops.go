package protocol

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Version is the version of the protocol that this build speaks.
const Version = 1

// Op is an operation with the request Q and the reply R. Its low byte is its code, and the rest are the flags below.
type Op[Q, R any] Kind

// Kind is an Op without its types.
type Kind uint16

// Code returns the first byte of the operation's requests.
func (k Kind) Code() uint8 { return uint8(k) }

// Endless is added to the code of a request whose caller has a context that can never end; see engine.Endless.
const Endless = 0x80

// Is reports whether the operation has any of the flags.
func (k Kind) Is(flags Kind) bool { return k&flags != 0 }

// The flags of an operation.
const (
	// Repeatable operations are sent again if their session ends.
	Repeatable = 0x100 << iota
	// Query operations are repeatable and change nothing. The server runs one again if its reply has to wait for memory.
	Query
	// Polling operations wait for an event, for any length of time.
	Polling
	// Urgent operations keep a client alive, and wait for no other calls and no quota.
	Urgent
	// Reads and Writes transfer records, and count against the client's quotas for them.
	Reads
	Writes
)

// The operations on the session and on metadata.
const (
	// Events waits for what has happened since the previous call. The first one returns all metadata.
	Events Op[None, EventsReply] = 1 | Polling
	// Sync returns the EventsReply.Serial from which the metadata includes all earlier changes.
	Sync Op[SyncRequest, uint64] = 2 | Repeatable
	// Deleted returns those of the topics that do not exist.
	Deleted Op[[]engine.TopicID, []engine.TopicID] = 3 | Query | Urgent
	// Time returns the server's time, and Ready the result of its Log.Ready.
	Time  Op[None, clockguard.Reading] = 4 | Query | Urgent
	Ready Op[None, None]               = 5 | Query | Urgent
)

// The operations on topics.
const (
	CreateTopic   Op[NewTopic, None]             = 10
	AlterTopic    Op[At[Swap], None]             = 11
	AddPartitions Op[At[int], None]              = 12
	DeleteTopic   Op[At[None], None]             = 13
	DescribeTopic Op[At[None], []engine.Info]    = 14 | Query
	Retain        Op[At[None], engine.Retained]  = 15 | Repeatable
	Compact       Op[At[None], engine.Compacted] = 16 | Repeatable
	PollErasure   Op[string, []eraseapi.Status]  = 17 | Repeatable
)

// The operations on partitions and records.
const (
	DescribePartition Op[At[None], engine.Info]  = 20 | Query
	Bounds            Op[At[None], OffsetRange]  = 21 | Query
	StableEnd         Op[At[None], base.Offset]  = 22 | Query
	OffsetForTime     Op[At[int64], TimedOffset] = 23 | Query
	DeleteRecords     Op[At[base.Offset], None]  = 24 | Repeatable
	ProducerIDs       Op[None, int64]            = 25 | Repeatable
	// Append keeps the batches that it reports as pending, and AwaitAppend returns the result of one.
	Append      Op[AppendRequest, []Stored] = 26 | Writes
	AwaitAppend Op[PendingBatch, Stored]    = 27 | Polling
	// OpenFeed keeps a set of readers. Fetch changes it, and waits until one of them has a result.
	OpenFeed Op[None, None]              = 28 | Repeatable
	Fetch    Op[FetchRequest, []Fetched] = 29 | Polling
	// Verify reports whether a partition has lost records that the client has seen in an earlier session.
	Verify Op[At[History], bool] = 19 | Repeatable | Urgent
	// CountRecords returns the number of records in a range of offsets.
	CountRecords Op[At[CountRequest], int64] = 18 | Query
)

// The operations on tables and transactions.
const (
	Get Op[At[[]byte], *storetype.Row] = 30 | Query | Reads
	// Read keeps a new view, unless it names one.
	Read Op[ReadRequest, ReadReply] = 31 | Query | Reads
	// Validate ends an attempt of a read-only transaction; its request is the view.
	Validate Op[uint64, None] = 32
	// TakeTurn keeps the turn, if it returns true.
	TakeTurn Op[TurnRequest, bool]       = 33 | Polling
	Commit   Op[CommitRequest, []Stored] = 34 | Writes
	// GetStale and ReadStale are Get and Read for leat.Table.AllowStale.
	GetStale  Op[At[[]byte], *storetype.Row] = 35 | Query | Reads
	ReadStale Op[ReadRequest, ReadReply]     = 36 | Query | Reads
	// ReadMany makes reads in order, until one fails or the reply is large. Only an error of the first read is reported.
	ReadMany Op[ReadManyRequest, []ReadReply] = 37 | Query | Reads
)

// The operations on the tables of aggregates. A server of release 0.7.0 has neither.
const (
	AggregateNotice      Op[At[None], string] = 38 | Query
	DeleteAggregateTable Op[At[None], None]   = 39
)

// The operations on event streams. A server of release 0.7.0 has neither.
const (
	CheckStreams Op[None, None] = 61 | Query
	// WatchStream signals at its start, and after each event or deletion in a range of keys, until it is canceled.
	WatchStream Op[At[StreamWatch], None] = 62 | Repeatable | Polling
)

// The operations on consumer groups.
const (
	Heartbeat     Op[coordinator.HeartbeatRequest, coordinator.HeartbeatResponse] = 40 | Repeatable | Urgent
	CommitOffsets Op[coordinator.CommitRequest, []coordinator.PartitionResult]    = 41 | Repeatable | Urgent
	ResetOffsets  Op[coordinator.ResetRequest, []coordinator.PartitionResult]     = 42
	FetchOffsets  Op[coordinator.FetchRequest, []coordinator.CommittedOffset]     = 43 | Query
	DeleteOffsets Op[coordinator.DeleteRequest, []coordinator.PartitionResult]    = 44
	ListGroups    Op[None, []coordinator.GroupListing]                            = 45 | Query
	DescribeGroup Op[string, coordinator.GroupDescription]                        = 46 | Query
	DeleteGroup   Op[string, None]                                                = 47
	// WatchMember signals the changes that concern a member, until it is canceled.
	WatchMember Op[MemberWatch, None] = 48 | Repeatable | Polling
)

// The operations on queues.
const (
	Exchange Op[At[ExchangeRequest], sharetype.Result] = 50 | Repeatable
	// HasShare reports whether a queue has state in a partition.
	HasShare Op[At[string], bool] = 51 | Query
	// AddWorker keeps a worker of a queue in the count.
	AddWorker     Op[string, None]              = 52 | Repeatable
	AttachTopic   Op[QueueTopic, None]          = 53 | Repeatable
	QueueSettings Op[string, map[string]string] = 54 | Query
	AlterQueue    Op[GroupConfig, None]         = 55 | Repeatable
	ListQueues    Op[None, []string]            = 56 | Query
	DescribeQueue Op[string, *queueadmin.Info]  = 57 | Query
	Redrive       Op[string, int]               = 58
	// OperateQueue and QueryQueue serve the requests that change something, and the listings.
	OperateQueue Op[queueapi.Request, queueapi.Response] = 59
	QueryQueue   Op[queueapi.Request, queueapi.Response] = 60 | Query
)

// IsListing reports whether a request belongs to QueryQueue.
func IsListing(req *queueapi.Request) bool {
	return req.Op == queueapi.ListJobs || req.Op == queueapi.ListSchedules
}
