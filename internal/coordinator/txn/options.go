package txn

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// KV is one record of a partition of __transaction_state. A nil Value is a tombstone.
type KV = eventloop.KV

// Producer is a producer id and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

// Markers describes the markers that end a transaction: an identical one in each partition.
type Markers struct {
	// Producer is the transaction's producer. With TV2 its epoch is higher than that of the data.
	Producer Producer
	// CoordinatorEpoch is Log.Epoch.
	CoordinatorEpoch int32
	// Commit is false for abort markers.
	Commit bool
	// TV2 requires the epoch to be higher than that of the data (transaction.version 2).
	TV2 bool
	// Partitions are sorted and free of duplicates, and must not be modified.
	Partitions []base.TopicPartition
}

// Log is one partition of __transaction_state. The coordinator calls Replay once, before any other
// operation. It calls Append and Finish serially, and the other methods concurrently.
type Log interface {
	// Append appends the records as one atomic batch. If it returns nil, the records are durable;
	// after an error, Replay yields all of them or none. Append does not retain the slices, and
	// fails if this node no longer leads the partition.
	//
	// Before returning, Append may call placed, from any goroutine, once the records are ordered in
	// storage, meaning that later appends by this process are durable only if these records are.
	Append(ctx context.Context, records []KV, placed func()) error
	// Finish is like Append but also stores markers, in the same atomic commit. A marker that was
	// already written, or whose partition was deleted, counts as written. When Finish returns, the
	// transactions must be visible as ended. It is called only if SeparateMarkers reported false
	// for all of the markers.
	Finish(ctx context.Context, records []KV, markers []Markers, placed func()) error
	// SeparateMarkers reports whether Finish cannot reach some of the partitions, as in a cluster.
	// The coordinator then appends Prepare…, calls WriteMarkers and appends Complete….
	// SeparateMarkers must not block.
	SeparateMarkers(partitions []base.TopicPartition) bool
	// WriteMarkers writes the markers and, like Finish, returns once they are durable. It is
	// retried until it returns nil, also by later coordinators.
	WriteMarkers(ctx context.Context, markers Markers) error
	// Replay calls fn, in log order, for every committed record that compaction has not removed.
	// Key and value are valid until fn returns. Replay stops at fn's first error and returns it.
	Replay(ctx context.Context, fn func(key, value []byte) error) error
	// Confirm verifies that no other node has appended since this Log was opened, so that a
	// preceding read of the in-memory state was current. Otherwise it returns an error wrapping
	// ErrNotCoordinator.
	Confirm(ctx context.Context) error
	// Since returns when this node became the only writer, or zero if there never was another.
	Since() time.Time
	// Epoch returns the coordinator epoch, which increases with each new coordinator of the
	// partition. Markers with an older epoch are rejected.
	Epoch() int32
	// Orphaned reports whether a transaction that has been open for age must be aborted before its timeout, because its
	// producer is known to have failed. It must not block.
	Orphaned(id string, age time.Duration) bool
}

// Options configure a Coordinator. Zero values mean the defaults.
type Options struct {
	// Logs opens a partition of __transaction_state, numbered in [0, Partitions). Required. If this
	// node does not lead the partition, the error wraps ErrNotCoordinator. Logs may block, and is
	// called by one goroutine per partition.
	Logs func(ctx context.Context, number int32) (Log, error)
	// NewProducerID allocates a unique producer id. Required. It may block, and is called
	// concurrently.
	NewProducerID func(ctx context.Context) (int64, error)
	// Clock defaults to the system clock.
	Clock base.Clock
	// Guard confirms the time for expiry. It defaults to a new one for Clock.
	Guard *clockguard.Guard
	// Logger defaults to discarding all output.
	Logger *slog.Logger
	// Labels identify the Log in profiles, and may be nil.
	Labels *goroutine.Labels
	// Partitions is the partition count of __transaction_state; default 50
	// (transaction.state.log.num.partitions). It must never change.
	Partitions int32
	// MaxTimeout is the longest transaction timeout that a producer may request; default 1 h
	// (transaction.max.timeout.ms). Kafka's default is 15 min, but Flink requests an hour.
	MaxTimeout time.Duration
	// IDExpiration is how long an unused transactional id is kept; default 7 days
	// (transactional.id.expiration.ms).
	IDExpiration time.Duration
	// MaxIDs limits the transactional ids per partition of __transaction_state; default 100,000.
	MaxIDs int
	// MaxPartitions limits the partitions of a transaction; default 10,000.
	MaxPartitions int
	// MaxBatchBytes is the size above which a commit takes no further requests; default 512 KiB. A
	// transaction's record, which lists all of its partitions, may be at most half this size.
	MaxBatchBytes int
}

// DefaultMaxTimeout is the default of Options.MaxTimeout.
const DefaultMaxTimeout = time.Hour

func (o Options) withDefaults() Options {
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Guard == nil {
		o.Guard = clockguard.New(o.Clock, o.Logger)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.Partitions = cmp.Or(o.Partitions, 50)
	o.MaxTimeout = cmp.Or(o.MaxTimeout, DefaultMaxTimeout)
	o.IDExpiration = cmp.Or(o.IDExpiration, 7*24*time.Hour)
	o.MaxIDs = cmp.Or(o.MaxIDs, 100_000)
	o.MaxPartitions = cmp.Or(o.MaxPartitions, 10_000)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 512<<10)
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
