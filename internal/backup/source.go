package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

// ErrGone is returned by a Source for a topic that was deleted after Contents listed it.
var ErrGone = errors.New("topic was deleted during the backup")

// ErrSuperseded is matched by the error of an OpenBucket if the bucket may no longer have the directory's tiered records. Run
// then removes the directory, so that the next Run starts over.
var ErrSuperseded = errors.New("the staging directory is outdated")

// ErrHoldDenied is matched by the error of a Source.Hold that lacks a permission.
var ErrHoldDenied = errors.New("a consistent backup must pause commits, which requires the alter-configs ACL on the cluster " +
	"(leat acl allow USER alter-configs cluster)")

// Source provides the data to back up. Its methods may be called concurrently.
type Source interface {
	// Contents returns the current topics and offsets, in the manner of List. It is called once per
	// iteration.
	Contents(ctx context.Context) (*Contents, error)
	// Fetch returns complete batches as stored, in offset order, starting with the batch that
	// contains from or the next existing one. It returns about maxBytes, and at least one batch
	// unless none is available now. The caller owns the batches, which may be allocated from in.
	Fetch(ctx context.Context, t *Topic, partition int32, from base.Offset, maxBytes int, in *Memory) (Fetched, error)
	// Hold asks all nodes to pause transaction and update commits for txn.HoldMax or, if on is
	// false, to resume them. The error names the first node that failed and the cause; the backup
	// continues regardless.
	Hold(ctx context.Context, on bool) error
}

// Fetched is the result of Source.Fetch.
type Fetched struct {
	Batches [][]byte
	// TombstonesFrom is an offset from which the replica that served the batches had removed no tombstone after that read.
	// It is nil if unknown, and matters only if NeedsTombstonesFrom.
	TombstonesFrom *base.Offset
}

// NeedsTombstonesFrom reports whether compaction has left a gap in the batches of a Fetch from an offset.
func (f Fetched) NeedsTombstonesFrom(t *Topic, from base.Offset) bool {
	return t.Compacts && engine.HasGap(&storetype.Fetch{Batches: f.Batches}, from)
}

// Contents describes the data of a Source.
type Contents struct {
	Cluster string // cluster ID
	Topics  []*Topic
	// Queues has the snapshots that List's pin took. It may be nil for a Source without queues.
	Queues *Queues
	// Updated reports that an update that __transaction_state does not record may have committed while
	// end offsets were listed. Unmarked is why that is uncertain, or nil.
	Updated  bool
	Unmarked error
	// Configured holds the configs of groups, users and other resources.
	Configured []Configured
	// Unread lists the kinds of resources that Configured omits, although the source may have some.
	Unread []raftmeta.ResourceKind
	// Authentication is what the source requires of its clients. Its Mode is empty if that is unknown.
	Authentication access.Authentication
	// Encrypted reports that a directory of the source is encrypted, so that the backup needs keys too.
	Encrypted bool
	// Defaults is what the topics and groups inherit. Run sets its AsOf.
	Defaults engine.Defaults
}

// configured returns Configured with the requirement of authentication.
func (c *Contents) configured() []Configured {
	required := access.Authentication{Mode: c.Authentication.Mode}
	if required.Mode == "" {
		return c.Configured
	}
	hasUsers := slices.ContainsFunc(c.Configured, func(c Configured) bool { return c.Kind == raftmeta.ResourceUser })
	if hasUsers { // nobody could log in to a listener that inherits the policy without them
		required.Policy = c.Authentication.Policy
	}
	r := access.AuthenticationResource(0, "")
	return append(slices.Clip(c.Configured), Configured{Kind: r.Kind, Name: r.Name, Configs: required.Configs()})
}

// Topic describes a topic of a Source.
type Topic struct {
	Name       string
	ID         engine.TopicID
	Created    time.Time         // zero if unknown
	Properties map[string]string // Kafka topic configs, excluding inherited ones
	// Compacts reports whether the topic is compacted. TombstonesKept is its tombstone retention.
	Compacts       bool
	TombstonesKept time.Duration
	Partitions     []Bounds
}

// Bounds is the offset range and size of a partition.
type Bounds struct {
	LogStart, End base.Offset
	Bytes         int64 // approximate; 0 if unknown
	// DeletedMarkers is the number of offsets before LogStart that had only transaction markers and aborted records; 0 if unknown.
	DeletedMarkers base.Offset
	// LocalStart is the offset below which the source has the records in tiered storage; 0 if none or unknown.
	LocalStart base.Offset
	// Gone reports that the topic was deleted after it was listed.
	Gone bool
	// Before is the end offset of a partition of __transaction_state or __consumer_offsets before
	// anything else was queried.
	Before base.Offset
}

// SetRecordsFrom sets DeletedMarkers from store.Partition.RecordsFrom, which the replica that reported LogStart has read after it.
func (b *Bounds) SetRecordsFrom(from base.Offset) { b.DeletedMarkers = max(b.LogStart-from, 0) }

// Configured holds the configs of one resource.
type Configured struct {
	Kind    raftmeta.ResourceKind `json:"kind"`
	Name    string                `json:"name"`
	Configs map[string]string     `json:"configs"`
}

// List returns Contents with the topics from list. It calls ask for their end offsets, pin for the snapshots
// of their queues, and marks before and after all of that, in an order that keeps them consistent:
//
//	both internal topics   then list is called again, to include the topics of earlier commits
//	the queues             so that none has read beyond an end offset
//	__consumer_offsets     so that no committed offset exceeds an end offset
//	the other topics
//	__transaction_state    so that it covers every transaction that has records
//
// A transaction that commits between the first and last steps may be in only some of its
// partitions; see Run.
func List(list func() ([]*Topic, error), ask, pin func([]*Topic) error, marks func([]*Topic) Marks) (*Contents, error) {
	named := func(topics []*Topic, name string) []*Topic {
		i := slices.IndexFunc(topics, func(t *Topic) bool { return t.Name == name })
		if i < 0 {
			return nil
		}
		return topics[i : i+1]
	}
	first, err := list()
	if err != nil {
		return nil, err
	}
	before := marks(first)
	first = slices.Concat(named(first, engine.OffsetsTopic), named(first, engine.TransactionsTopic))
	if err := ask(first); err != nil {
		return nil, err
	}
	topics, err := list()
	if err != nil {
		return nil, err
	}
	if err := pin(topics); err != nil {
		return nil, err
	}
	offsets, states := named(topics, engine.OffsetsTopic), named(topics, engine.TransactionsTopic)
	rest := slices.DeleteFunc(slices.Clone(topics), func(t *Topic) bool {
		return t.Name == engine.OffsetsTopic || t.Name == engine.TransactionsTopic
	})
	for _, stage := range [][]*Topic{offsets, rest, states} {
		if err := ask(stage); err != nil {
			return nil, err
		}
	}
	for _, was := range first {
		if now := named(topics, was.Name); len(now) > 0 && now[0].ID == was.ID {
			for i := range min(len(was.Partitions), len(now[0].Partitions)) {
				now[0].Partitions[i].Before = was.Partitions[i].End
			}
		}
	}
	topics = slices.DeleteFunc(topics, func(t *Topic) bool {
		return slices.ContainsFunc(t.Partitions, func(b Bounds) bool { return b.Gone })
	})
	after := marks(topics)
	return &Contents{Topics: topics, Updated: after.changedSince(before), Unmarked: cmp.Or(after.err, before.err)}, nil
}
