package leat

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/aggregate"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Aggregate is one version of a table that leat derives from a topic; see [OpenAggregate]. It is safe for concurrent use.
type Aggregate[K, V any] struct {
	*openAggregate
	keys   Codec[K]
	values Codec[V]
}

// openAggregate is an Aggregate as a child of its Log.
type openAggregate struct {
	log *Log
	do  *aggregate.Aggregate
}

// AggregateConfig configures [OpenAggregate]. All processes should open a version with the same config.
type AggregateConfig[K any] struct {
	// Version selects the table. Raise it when the results or Expires change, and the new table is built from the source while
	// programs with the old version keep serving theirs. Default 1.
	Version int
	// Expires returns when a row is deleted, or the zero time for never. Records that arrive later do not bring the row back,
	// and are counted in AggregateInfo.Late. It must be pure. By default, no row expires.
	Expires func(key K) time.Time
	// Interval is the least time between two commits, once the aggregate has caught up. A longer one writes fewer rows, and
	// delays Sync by as much. Default 100 ms.
	Interval time.Duration
	// Skip is called for a record that cannot be decoded or has no value. If it returns true, the record is left out. By default,
	// such a record stops the aggregate.
	Skip func(*DecodeError) bool
	// AllowMissingHistory continues after records that were deleted before they were counted, with a warning in the log; see
	// [ErrMissingHistory]. Remove it after the build, so that a later loss stops the aggregate.
	AllowMissingHistory bool
	// AllowChangedFunctions keeps the rows of this Version although the functions, Expires or the type V have changed. The change
	// then applies only to later records, and V must still decode every non-zero member of the stored rows.
	AllowChangedFunctions bool
}

// ErrMissingHistory is matched by the error of an aggregate that needs records which its source no longer has.
var ErrMissingHistory = aggregate.ErrMissingHistory

// ErrAggregateBehind is matched by the error of a read of an aggregate's table whose totals are not current. The aggregate is
// being built, has stopped, has new records and no process that runs it, or is [AggregateInfo].Overdue. The message says which.
// [Table.AllowBehind] reads such rows.
//
// A read relies on a check for up to a second, or 10 s with [Table.AllowStale]. A loop over [Table.Changes] ends with this error
// within 30 s, and can be resumed from its position.
var ErrAggregateBehind = table.ErrAggregateBehind

// DeleteRow returns the result with which the fold of an aggregate deletes its row. A later record starts the row from zero.
func DeleteRow() error { return aggregate.ErrDeleteRow }

// OpenAggregate opens a version of an aggregate, and helps to maintain it until it or the Log is closed. The aggregate counts
// each committed record of source exactly once, however many processes have it open. ctx applies only to the call.
//
// rows returns the keys that a record changes. fold changes one row, which starts as the zero V. It gets the records of each
// partition in order, but those of different partitions in any order. Both functions must be pure: they may be called more than
// once for a record, and in any process. A row must decode to the value that was encoded.
//
// An error or a panic of the functions stops the aggregate before that record, until a corrected program opens it.
//
// The rows are in the table name + ".v1", for Version 1. Any client can read it, and none can write to it. While the source has
// all its records, the table can be deleted and is then built again, and a version that nobody has had open for an hour is deleted
// by another. Otherwise only [Log.DeleteAggregate] deletes it. The source cannot be altered to be compacted.
//
// The source may be [Streams.Topic]. The functions then also get each deletion of a stream once, with Tombstone set and without a
// value. They may miss any of that stream's earlier events, so totals across streams can be lower after a rebuild.
//
// OpenAggregate returns a [*ConfigError] if source is another table or compacted, or if other tables have the aggregate's names. It
// returns [ErrMissingHistory] if source was deleted and created again. It also fails after a restore that has separated the rows
// from the source, or if V or the functions have changed while Version has not. It tries the functions on 256 records that the
// rows include, each with an empty row.
func OpenAggregate[SK, SV, K, V any](ctx context.Context, source *TypedTopic[SK, SV], name string, keys Codec[K], values Codec[V],
	rows func(TypedRecord[SK, SV]) []K, fold func(key K, row *V, r TypedRecord[SK, SV]) error, cfg AggregateConfig[K]) (*Aggregate[K, V], error) {
	switch {
	case source == nil || source.topic == nil:
		return nil, &ConfigError{Property: "source", Value: "nil", Rule: "must be a topic returned by OpenTopic"}
	case rows == nil || fold == nil:
		return nil, &ConfigError{Property: "rows and fold", Value: "nil", Rule: "must be functions"}
	}
	if err := cmp.Or(keys.validate(), values.validate()); err != nil {
		return nil, err
	}
	if values.json != nil {
		if lossy := values.json.PartlyUnexported(); lossy != nil {
			return nil, &ConfigError{
				Property: "values",
				Value:    lossy.String(),
				Rule:     `must have no unexported field, which JSON would reset at each commit: export it, or tag it json:"-"`,
			}
		}
	}
	hasStreams := topicOf(source.topic).HasStreams()
	decode := func(r *engine.Record) (TypedRecord[SK, SV], error) {
		typed, err := source.Decode(Record(*r))
		if typed.Tombstone && !hasStreams {
			err = newDecodeError((*Record)(r), "value", errors.New("the record has no value"))
		}
		return typed, err
	}
	skip := func(err error) bool { return cfg.Skip != nil && cfg.Skip(err.(*DecodeError)) }
	shape, _ := keyshape.Parse(keys.shape) // zero for a codec without a shape
	open, err := instanceOf(source.topic.log).openAggregate(ctx, aggregate.Options{
		Name:                  name,
		Version:               cmp.Or(cfg.Version, 1),
		Source:                topicOf(source.topic),
		KeyShape:              keys.shape,
		ValueShape:            values.valueShape(),
		Interval:              cmp.Or(cfg.Interval, 100*time.Millisecond),
		AllowMissingHistory:   cfg.AllowMissingHistory,
		AllowChangedFunctions: cfg.AllowChangedFunctions,
		Folder: &aggregate.Functions[TypedRecord[SK, SV], K, V]{
			Decode:      decode,
			Skip:        skip,
			Rows:        rows,
			Fold:        fold,
			Expires:     cfg.Expires,
			ValueCodec:  values.shape,
			EncodeKey:   keys.Encode,
			KeyShape:    shape,
			EncodeValue: values.Encode,
			DecodeValue: values.decodeToRewrite,
		},
	})
	if err != nil {
		return nil, err
	}
	a := &Aggregate[K, V]{open, keys, values}
	a.typed(open.do.Rows()).topic.storeValueShape(ctx) // the table may be older than value shapes
	return a, nil
}

func (in *instance) openAggregate(ctx context.Context, o aggregate.Options) (*openAggregate, error) {
	if err := in.begin(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	do, err := aggregate.Open(ctx, in.aggregateEnv(), o)
	if err != nil {
		return nil, public(err)
	}
	a := &openAggregate{in.log, do}
	if err := in.adopt(a); err != nil {
		return nil, errors.Join(err, do.Close())
	}
	return a, nil
}

// Sync waits until the table includes every record that was acknowledged before the call, and returns the table. The first call
// thus waits for the build. A table that you keep is read without waiting, and may lag; see [ErrAggregateBehind].
//
// An open Kafka transaction in the source delays Sync. If the aggregate has stopped, Sync returns the cause: a [*ProcessError]
// or a [*DecodeError] that identifies the record, [ErrMissingHistory], [ErrDiskFull], or an error of [OpenAggregate]. After Close,
// it returns [ErrClosed].
func (a *Aggregate[K, V]) Sync(ctx context.Context) (*TypedTable[K, V], error) {
	rows, err := a.do.Sync(ctx)
	if err != nil {
		return nil, public(err)
	}
	return a.typed(rows), nil
}

func (a *Aggregate[K, V]) typed(rows *table.Table) *TypedTable[K, V] {
	topic := instanceOf(a.log).topic(rows.Topic)
	return &TypedTable[K, V]{&Table{topic: topic, inner: rows}, &TypedTopic[K, V]{topic, a.keys, a.values}}
}

// Close ends this process's part in the aggregate, and waits for a running call of its functions. Other processes continue, and
// the table stays readable while it is current. Close may be called more than once. From one of the functions, it returns [ErrInCallback].
func (a *Aggregate[K, V]) Close() error { return a.closeWithLog() }

func (a *openAggregate) closeWithLog() error {
	err := a.do.Close()
	if err == nil {
		instanceOf(a.log).release(a)
	}
	return err
}

// AggregateInfo describes one version of an aggregate. A number is -1 if it is unknown.
type AggregateInfo struct {
	Name    string
	Version int
	Source  string
	// Processes is the number of processes that have the version open.
	Processes int
	// Lag is the number of records in the source that the table does not include yet, and of offsets that were deleted unread.
	Lag int64
	// Progress is the share of the source that the first build has read, from 0 to 1. It then stays 1.
	Progress float64
	// Overdue is set if the aggregate has a lag, and has not caught up for 15 s beyond its AggregateConfig.Interval.
	Overdue bool
	// Skipped counts the records that AggregateConfig.Skip has left out, and the offsets that retention or DeleteRecords had
	// removed under AggregateConfig.AllowMissingHistory.
	Skipped int64
	// Late counts the records that came after one of their rows had expired, and are not in that row. A build counts every
	// record of a row that has already expired.
	Late int64
	// Failure is why the aggregate has stopped. It is empty if there is none.
	Failure string
	// FailedPartition and FailedOffset identify the record of the source that is the cause, or are -1.
	FailedPartition int32
	FailedOffset    Offset
}

// Aggregates describes all versions of the Log's aggregates, whichever processes have them open, sorted by name and version. If
// something is unknown, it returns the rest along with an error.
func (l *Log) Aggregates(ctx context.Context) ([]AggregateInfo, error) {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	all, err := aggregate.Describe(ctx, in.aggregateEnv())
	return convertEach(all, func(s aggregatestate.Status) AggregateInfo { return AggregateInfo(s) }), public(err)
}

// DeleteAggregate deletes the given versions of an aggregate, or without any the whole aggregate. Unlike [Log.DeleteTopic], it
// also deletes totals that the source cannot rebuild. It does not change the source.
//
// It returns [ErrGroupNotEmpty] and deletes nothing if a process has one of the versions open, and [ErrUnknownTopic] if none of
// them exists. After another error, call it again to delete the rest.
func (l *Log) DeleteAggregate(ctx context.Context, name string, versions ...int) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	return public(aggregate.Delete(ctx, in.aggregateEnv(), name, versions, in.operator.DeleteAggregateTable))
}

// aggregateAlerts returns the alerts of the aggregates that are open in this Log.
func (in *instance) aggregateAlerts() (alerts []string) {
	for _, c := range in.openChildren() {
		if a, ok := c.(*openAggregate); ok {
			alerts = append(alerts, a.do.Alerts()...)
		}
	}
	slices.Sort(alerts)
	return slices.Compact(alerts)
}
