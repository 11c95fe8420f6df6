package txn

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// KV is one record of a partition of __transaction_state. A nil Value is a tombstone.
type KV = eventloop.KV

// Producer is a producer id and the epoch of who has it.
type Producer struct {
	ID    int64
	Epoch int16
}

// TopicPartition is a partition that a transaction writes to.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// Markers are what ends a transaction: one for each partition, all of the same content.
type Markers struct {
	// Producer is whose transaction ends. Of the second version of the protocol its epoch is higher
	// than that of the data.
	Producer Producer
	// CoordinatorEpoch is Log.Epoch.
	CoordinatorEpoch int32
	// Commit or abort.
	Commit bool
	// TV2 says that the epoch has to be higher than that of the data (transaction.version 2).
	TV2 bool
	// Partitions are ascending, without doubles, and not to be changed.
	Partitions []TopicPartition
}

// Log is one partition of __transaction_state. The coordinator calls Replay once, before the rest.
// Append and Finish are called by one goroutine at a time, the others concurrently.
type Log interface {
	// Append appends the records as one batch: after it returned nil they are durable, and a Replay
	// gives all of them or, if it failed, all or none. It does not keep the slices. On a partition
	// that this node no longer leads it fails. It may call placed, from any goroutine but before it
	// returns, once the records have their place in a storage that keeps the order: what this process
	// appends from then on is durable only if they are.
	Append(ctx context.Context, records []KV, placed func()) error
	// Finish is Append that stores markers too: all in one commit, or nothing of it. A marker that
	// was written already, or whose partition is gone, is none that is missing. When it returns,
	// what the markers end is to be seen as ended. Called if Apart reported false for each of them.
	Finish(ctx context.Context, records []KV, markers []Markers, placed func()) error
	// Apart reports whether some of these partitions are where Finish does not reach, as in a
	// cluster. Then the coordinator appends Prepare…, calls WriteMarkers and appends Complete….
	// It does not block.
	Apart(partitions []TopicPartition) bool
	// WriteMarkers writes the markers and returns when they are durable, as Finish does. It is called
	// again until it returns nil, also by later coordinators.
	WriteMarkers(ctx context.Context, markers Markers) error
	// Replay calls fn with every committed record in order; those that compaction removed are left
	// out. Key and value are valid until fn returns. It stops at fn's first error and returns it.
	Replay(ctx context.Context, fn func(key, value []byte) error) error
	// Confirm makes sure that nobody else has appended since this Log was given, so that what was
	// built of it and has just been looked up is the newest. It fails with what wraps
	// ErrNotCoordinator if not.
	Confirm(ctx context.Context) error
	// Since returns from when on this node alone appends; zero if nobody else ever did.
	Since() time.Time
	// Epoch counts the coordinators that the partition has had: the markers of older ones are
	// refused.
	Epoch() int32
}

// Options configure a Coordinator. Zero values mean the defaults.
type Options struct {
	// Logs gives the partition of __transaction_state of that number, [0, Partitions). Required. One
	// that this node does not lead is an error that wraps ErrNotCoordinator. It may block, and is
	// called by one goroutine for each partition.
	Logs func(ctx context.Context, number int32) (Log, error)
	// NewProducerID returns a producer id that nobody else has. Required. It may block, and is called
	// concurrently.
	NewProducerID func(ctx context.Context) (int64, error)
	// Clock; nil is the system's.
	Clock base.Clock
	// Logger; nil discards.
	Logger *slog.Logger
	// Partitions is how many partitions __transaction_state has; default 50
	// (transaction.state.log.num.partitions). It must never change.
	Partitions int32
	// MaxTimeout is the longest timeout that a producer may ask for; default 1 h
	// (transaction.max.timeout.ms, 15 min in Kafka: Flink asks for an hour).
	MaxTimeout time.Duration
	// IDExpiration is after how long without a use a transactional id is forgotten; default 7 days
	// (transactional.id.expiration.ms).
	IDExpiration time.Duration
	// MaxIDs is how many transactional ids one partition of __transaction_state may have; default
	// 100,000.
	MaxIDs int
	// MaxPartitions is how many partitions a transaction may write to; default 10,000.
	MaxPartitions int
	// MaxBatchBytes is the size of a commit above which no further request joins it; default 512 KiB.
	// The record of a transaction, which has all its partitions, may have half as much.
	MaxBatchBytes int
}

func (o Options) withDefaults() Options {
	num := func(n *int, v int) {
		if *n == 0 {
			*n = v
		}
	}
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Partitions == 0 {
		o.Partitions = 50
	}
	if o.MaxTimeout == 0 {
		o.MaxTimeout = time.Hour
	}
	if o.IDExpiration == 0 {
		o.IDExpiration = 7 * 24 * time.Hour
	}
	num(&o.MaxIDs, 100_000)
	num(&o.MaxPartitions, 10_000)
	num(&o.MaxBatchBytes, 512<<10)
	return o
}

func (o Options) validate() error {
	var errs []error
	need := func(ok bool, field, rule string) {
		if !ok {
			errs = append(errs, &RequestError{Field: "Options." + field, Rule: rule})
		}
	}
	need(o.Logs != nil, "Logs", "set")
	need(o.NewProducerID != nil, "NewProducerID", "set")
	need(o.Partitions > 0, "Partitions", "positive")
	need(o.MaxTimeout >= time.Millisecond && o.MaxTimeout <= math.MaxInt32*time.Millisecond, "MaxTimeout",
		"at least a millisecond and at most 24 days")
	need(o.IDExpiration > 0, "IDExpiration", "positive")
	need(o.MaxIDs > 0, "MaxIDs", "positive")
	need(o.MaxPartitions > 0, "MaxPartitions", "positive")
	need(o.MaxBatchBytes > 0, "MaxBatchBytes", "positive")
	return errors.Join(errs...)
}
