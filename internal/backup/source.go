package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// ErrGone is what a Source returns for a topic that was deleted since Contents.
var ErrGone = errors.New("the topic was deleted meanwhile")

// Source is what is copied. Its methods may be called concurrently.
type Source interface {
	// Contents tells what there is now, as List does. It is called for each round.
	Contents(ctx context.Context) (*Contents, error)
	// Fetch returns whole batches as they are stored, in the order of their offsets: from the one that
	// has an offset on, or the next that there still is; about so many bytes, and at least one batch.
	// None means that there is none now. They are the caller's, and may lie in the Memory.
	Fetch(ctx context.Context, t *Topic, partition int32, from base.Offset, maxBytes int, in *Memory) ([][]byte, error)
	// Hold asks all nodes to commit no transaction and no update for txn.HoldMax, or with on false to go on. The error names
	// the first that does not, and why; the copy is made all the same.
	Hold(ctx context.Context, on bool) error
}

// Contents is what a Source has.
type Contents struct {
	Cluster string // its id
	Topics  []*Topic
	// Updated says that while the ends were asked for, something was stored in several partitions at once of
	// which __transaction_state does not tell.
	Updated bool
	// Configured is what was set for groups, users and so on.
	Configured []Configured
	// Defaults is what the topics and groups inherit. Run sets its AsOf.
	Defaults engine.Defaults
}

// Topic is one with what is said of it.
type Topic struct {
	Name       string
	ID         engine.TopicID
	Created    time.Time         // zero if that is not known
	Properties map[string]string // Kafka's, without what is inherited
	// Compacts says that compaction removes records, and TombstonesKept for how long it leaves those that
	// delete a key.
	Compacts       bool
	TombstonesKept time.Duration
	Partitions     []Bounds
}

// Bounds is what a partition has.
type Bounds struct {
	LogStart, End base.Offset
	Bytes         int64 // about, 0 if that is not known
	// Gone says that the topic was deleted since it was listed.
	Gone bool
	// Before is where a partition of __transaction_state ended before any other partition was asked.
	Before base.Offset
}

// Configured is what was set for a resource.
type Configured struct {
	Kind    raftmeta.ResourceKind `json:"kind"`
	Name    string                `json:"name"`
	Configs map[string]string     `json:"configs"`
}

// List returns the topics that list does, asked for their ends in the order that makes their moments fit:
//
//	__transaction_state    then list is called again: what was committed before has its topics there
//	__consumer_offsets     no committed offset is behind an end
//	the rest
//	__transaction_state    it knows each transaction that has records
//
// What was committed between the first and the last may be in some of the partitions only, see Run.
func List(list func() ([]*Topic, error), ask func([]*Topic) error) ([]*Topic, error) {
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
	first = named(first, engine.TransactionsTopic)
	if err := ask(first); err != nil {
		return nil, err
	}
	topics, err := list()
	if err != nil {
		return nil, err
	}
	offsets, states := named(topics, engine.OffsetsTopic), named(topics, engine.TransactionsTopic)
	rest := slices.DeleteFunc(slices.Clone(topics), func(t *Topic) bool {
		return t.Name == engine.OffsetsTopic || t.Name == engine.TransactionsTopic
	})
	for _, turn := range [][]*Topic{offsets, rest, states} {
		if err := ask(turn); err != nil {
			return nil, err
		}
	}
	if len(first) > 0 && len(states) > 0 && first[0].ID == states[0].ID {
		for i := range min(len(first[0].Partitions), len(states[0].Partitions)) {
			states[0].Partitions[i].Before = first[0].Partitions[i].End
		}
	}
	return slices.DeleteFunc(topics, func(t *Topic) bool {
		return slices.ContainsFunc(t.Partitions, func(b Bounds) bool { return b.Gone })
	}), nil
}
