package protocol

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The limits of a request.
const (
	// DecodedBytesMax limits the memory for its decoded form, apart from its byte slices.
	DecodedBytesMax = 8 << 20
	// ReaderChangesMax limits FetchRequest.Changes, and FetchBytesMax its MaxBytes.
	ReaderChangesMax, FetchBytesMax = 4096, 4 << 20
)

// None is an empty request or reply.
type None struct{}

// Ref names a partition. An operation on a topic uses partition 0.
type Ref struct {
	Topic     engine.TopicID
	Partition int32
}

// At is a value that concerns one partition.
type At[T any] struct {
	In  Ref
	Arg T
}

// The messages about metadata.
type (
	// EventsReply has the changes that the client may see.
	EventsReply struct {
		Serial uint64
		// Server is set if Topics and Groups are complete. A topic that is missing may still exist; see Deleted.
		Server  *ServerInfo
		Topics  []Topic
		Deleted []engine.TopicID
		Groups  []GroupConfig
		// Signals are those of MemberWatch, StreamWatch and ExchangeRequest. AllSignals replaces a long list.
		Signals    []uint64
		AllSignals bool
		Canceled   []CanceledJob
		// Stretch is how many times its own length the server adds to a timeout, because its cluster's disks are slow.
		Stretch int64
	}
	// ServerInfo is what a dialed Log inherits.
	ServerInfo struct {
		Clustered, AutoCreate, ReadOnly   bool
		MaxBatchBytes, ReplicationFactor  int
		TopicDefaults                     engine.Settings
		SessionTimeout, HeartbeatInterval time.Duration // of group members
	}
	// Topic is the metadata of a topic.
	Topic struct {
		Name              string
		ID                engine.TopicID
		Created           time.Time
		Settings          engine.Settings
		ReplicationFactor int
		// MergeDomains has the domain of each partition; see engine.MergeCommitter.
		MergeDomains []uint64
	}
	// GroupConfig has properties of a group.
	GroupConfig struct {
		Group      string
		Properties map[string]string
	}
	// CanceledJob is a job that a worker of the client may be running.
	CanceledJob struct {
		Group string
		Job   queueapi.JobID
	}
	// SyncRequest may name a topic that the client lacks. Current includes the changes of other nodes.
	SyncRequest struct {
		Topic   string
		Current bool
	}
	// NewTopic describes a topic to create.
	NewTopic struct {
		Name     string
		Spread   bool
		Settings engine.Settings
	}
	// Swap replaces the settings of a topic, or fails with ErrStale.
	Swap struct{ Old, New engine.Settings }
)

// The messages about records.
type (
	// OffsetRange is a log start offset and a high watermark.
	OffsetRange struct{ Low, High base.Offset }
	// TimedOffset is the offset and the timestamp of a record.
	TimedOffset struct {
		Offset base.Offset
		Time   time.Time
	}
	// AppendRequest has a producer's batches. A session's requests are stored in their order.
	AppendRequest struct {
		Batches []At[Batch]
		AcksAll bool
	}
	// Stored is the result for a batch. Pending corresponds to engine.Append.Wait.
	Stored struct {
		Offset             base.Offset
		Timestamp          int64
		Duplicate, Pending bool
		Err                error
	}
	// PendingBatch names a batch of an Append call.
	PendingBatch struct {
		Call  uint64
		Index int
	}
	// FetchRequest is a long poll. With MaxBytes 0, only offsets are reported.
	FetchRequest struct {
		Feed     uint64
		MaxBytes int
		Changes  []ReaderChange
	}
	// ReaderChange adds, changes or closes a reader. It asks for one result at From, unless that is negative. Report asks
	// for a Fetched at once, even an empty one.
	ReaderChange struct {
		Reader        uint64
		In            Ref
		Committed     bool
		MaxBytes      int
		From          base.Offset
		Report, Close bool
	}
	// Fetched has a reader's current offsets. It is the requested result if it covers a range [From, Next), or has an error.
	Fetched struct {
		Reader uint64
		Offsets
		From, Next     base.Offset // with a corrupt batch, Next follows that
		Batches        []Batch
		Aborted        []storetype.AbortedTransaction
		TombstonesFrom base.Offset
		Err            error
	}
	// Offsets adds the last stable offset to an OffsetRange.
	Offsets struct {
		OffsetRange
		Stable base.Offset
	}
)

// IsResult reports whether f answers its reader's request.
func (f *Fetched) IsResult() bool { return f.Err != nil || f.Next > f.From }

// compactedToID is the producer id of the entry of Fetched.Aborted that carries engine.Reader.CompactedTo. A new field would
// need a new Version, whereas a client of 0.7.0 ignores this entry, because no transaction has that id.
const compactedToID = -2

// SetCompactedTo adds engine.Reader.CompactedTo to a result. It must follow the assignment of f.Aborted.
func (f *Fetched) SetCompactedTo(to base.Offset) {
	f.Aborted = append(slices.Clip(f.Aborted), storetype.AbortedTransaction{ProducerID: compactedToID, First: to})
}

// CompactedTo returns the offset of SetCompactedTo. A server of 0.7.0 sends none.
func (f *Fetched) CompactedTo() (to base.Offset, ok bool) {
	last := len(f.Aborted) - 1
	if last < 0 || f.Aborted[last].ProducerID != compactedToID {
		return 0, false
	}
	return f.Aborted[last].First, true
}

// The messages about transactions.
type (
	// ReadRequest reads from the view that the call View keeps, or with 0 from a new one. Attempt is 0, except in a
	// read-only transaction.
	ReadRequest struct {
		View     uint64
		Attempt  int
		Current  bool
		Kind     engine.ReadKind
		In       Ref
		Keys     storetype.KeyRange
		RowsMax  int
		Expected base.Offset
	}
	// ReadManyRequest has reads from one view, which the first of them names.
	ReadManyRequest struct {
		Reads []ReadRequest
		Stale bool
	}
	// ReadReply has durable rows, or the offsets.
	ReadReply struct {
		Rows []storetype.Row
		More bool
		Last storetype.LastRecord
	}
	// TurnRequest corresponds to turn.Request, and Span to turn.Span.
	TurnRequest struct {
		Claim []At[Span]
		Lease time.Duration
		Calls int
	}
	// Span is a range of keys.
	Span struct {
		From, To []byte
		Write    bool
	}
	// CommitRequest has the arguments of engine.Committer.Commit or, if Merged is not 0, of CommitMerged.
	CommitRequest struct {
		Batches       []At[Batch]
		Rows          []At[storetype.RowCondition]
		Ranges        []At[storetype.RangeCondition]
		Lasts         []At[storetype.LastRecord]
		Acks          []At[Acks]
		Offsets       *coordinator.CommitRequest
		CallerRetries bool
		Merged        int
		Elapsed       time.Duration // since Seen.Began
	}
	// Acks corresponds to engine.Acks.
	Acks struct {
		Group, Worker string
		List          []queue.Ack
	}
)

// The messages about groups and queues.
type (
	// StreamWatch has keys of one stream, and the signal for their changes.
	StreamWatch struct {
		Keys   storetype.KeyRange
		Signal uint64
	}
	// MemberWatch names a member, and the signal for its changes.
	MemberWatch struct {
		Group, Member string
		Signal        uint64
	}
	// ExchangeRequest is a worker's request. Signal stands for its Notify function.
	ExchangeRequest struct {
		Group   string
		Request sharetype.Request
		Signal  uint64
	}
	// QueueTopic names a topic of a queue.
	QueueTopic struct{ Group, Topic string }
)

// CountRequest has the arguments of engine.Partition.CountRecords.
type CountRequest struct {
	From, To  base.Offset
	Committed bool
}
