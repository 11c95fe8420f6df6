package table

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/table/watch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Options configures a Set.
type Options struct {
	Calls   *calls.Gate
	Catalog *catalog.Catalog
	Clock   base.Clock
	Guard   *clockguard.Guard
	Logger  *slog.Logger
	Labels  *goroutine.Labels
	Memory  memory.Budget
	// View is engine.Committer.Rows, and StaleView engine.Committer.StaleRows.
	View      func(ctx context.Context, current bool) (engine.Rows, error)
	StaleView func(ctx context.Context) (engine.Rows, error)
	// Clustered reports whether the views come from a cluster.
	Clustered func() bool
	// ReadAt yields, for each partition that has one, the first record at or after the given offset, whether or
	// not it is committed.
	ReadAt func(ctx context.Context, offsets map[*catalog.Partition]base.Offset) iter.Seq2[engine.Record, error]
	// Notice returns aggregatestate.Status.Notice for the rows of an aggregate.
	Notice func(ctx context.Context, rows *catalog.Topic) (string, error)
	// Fetched counts a read of the log that has returned data, and Delivered counts changes.
	Fetched   func(bytes int)
	Delivered func(records int)
}

// Set holds the tables of a Log. It is safe for concurrent use, and needs no closing.
type Set struct {
	opts      Options
	watches   *watch.Hub
	readAhead readAhead
	// scans has the goroutines in the loop of a scan. They are not among the Log's callouts, because Close does not wait for them.
	scans goroutine.Callouts
}

// NewSet returns the Set of a Log.
func NewSet(o Options) *Set {
	return &Set{opts: o, readAhead: readAhead{budget: o.Memory}, watches: watch.NewHub(watch.Options{Closing: o.Calls.Stopping(), Begin: o.Calls.Begin, End: o.Calls.End,
		Fetched: o.Fetched, Logger: o.Logger, Labels: o.Labels, BufferBytes: o.Memory.Scale(watch.BufferBytes)})}
}

// Metrics describes the iterations of Table.Changes.
func (s *Set) Metrics() watch.Metrics { return s.watches.Metrics() }

// InScan reports whether this goroutine is in a loop that keeps a snapshot open: over Table.Scan, or over the initial
// rows of Table.Changes.
func (s *Set) InScan() bool { return len(s.scans.Owners()) > 0 }

// Of returns the Table of a topic, which is always the same. Its reads fail while the topic is not a table.
func (s *Set) Of(topic *catalog.Topic) *Table {
	return catalog.Attached(topic, func() *Table { return &Table{Topic: topic, set: s} })
}

// Open is like Of, but returns an error unless the topic is a table whose local partitions can be read.
func (s *Set) Open(ctx context.Context, topic *catalog.Topic) (*Table, error) {
	if err := s.opts.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer s.opts.Calls.End()
	t := s.Of(topic)
	if _, err := detach.Get(ctx, s.opts.Calls.Offload, topic, t.open); err != nil { // the first use writes the rows
		return nil, err
	}
	return t, nil
}

// Has reports whether t belongs to the set.
func (s *Set) Has(t *Table) bool { return t.set == s }

// Table is the key-value view of a topic. It is safe for concurrent use.
type Table struct {
	Topic *catalog.Topic

	set       *Set
	currentAt atomic.Pointer[time.Time] // see CheckCurrent
}

// Partitions returns the topic's partitions, or an error if the topic is not a table.
func (t *Table) Partitions() ([]*catalog.Partition, error) {
	if err := t.Topic.Err(); err != nil {
		return nil, err
	}
	if !t.Topic.Config().Table {
		return nil, engine.WithTopic(t.Topic.Name, &engine.ConfigError{Property: topicconfig.TableProperty, Value: "false",
			Rule: "must be true for a table: set TopicConfig.Table"})
	}
	return t.Topic.Partitions(), nil
}

// open opens the local partitions, so that a later engine.Rows view includes all their rows, and
// returns all partitions.
func (t *Table) open() ([]engine.Partition, error) {
	parts, err := t.Partitions()
	if err != nil {
		return nil, err
	}
	at := make([]engine.Partition, len(parts))
	for i, p := range parts {
		if err := openLocal(p); err != nil {
			return nil, err
		}
		at[i] = p.At
	}
	return at, nil
}

// PartitionOf returns the partition that holds the row for key.
func (t *Table) PartitionOf(key []byte) (*catalog.Partition, error) {
	if key == nil {
		return nil, &produce.InvalidRecordError{Topic: t.Topic.Name, Rule: "row key must not be nil (it may be empty)"}
	}
	parts, err := t.Partitions()
	if err != nil {
		return nil, err
	}
	return parts[recordbatch.KeyPartition(key, int32(len(parts)))], nil
}

// Record converts a row that a read has found. The record shares the row's bytes.
func (t *Table) Record(r *txbuf.Row) engine.Record {
	return engine.Record{Topic: t.Topic.Name, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Time(), Key: r.Key, Value: r.Value, Headers: r.Headers}
}

// MapError translates the error of a read of several partitions.
func (t *Table) MapError(err error) error {
	if errors.Is(err, storetype.ErrPartitionDropped) {
		err = engine.ErrTopicDeleted
	}
	return t.Topic.MapError(err)
}

// Consistency selects the guarantees of a read.
type Consistency int8

const (
	Current   Consistency = iota // as for leat.Table.Get
	Stale                        // as for leat.Table.AllowStale
	Unchecked                    // like Current, but without CheckCurrent
	Stored                       // like Unchecked, but with the expired rows that have not been deleted; only for GetMany
)

// Get returns the row for key, or false if there is none.
func (t *Table) Get(ctx context.Context, key []byte, c Consistency) (r engine.Record, ok bool, err error) {
	if err := t.set.opts.Calls.Begin(ctx); err != nil {
		return r, false, err
	}
	defer t.set.opts.Calls.End()
	p, err := t.PartitionOf(key)
	if err != nil {
		return r, false, err
	}
	if err := t.CheckCurrent(ctx, c); err != nil {
		return r, false, err
	}
	check := t.startExpiryCheck()
	var row storetype.Row
	if c == Stale {
		row, ok, err = p.At.StaleRow(ctx, key)
	} else {
		row, ok, err = p.At.Row(ctx, key)
	}
	if err != nil || !ok || check.Expired(t, &row) {
		return r, false, p.MapError(err)
	}
	return t.Record(&txbuf.Row{Partition: p.Number, Row: row}), true, nil
}

// TTL returns the table's default TTL, which is 0 if its rows never expire.
func (t *Table) TTL() expiry.TTL { return expiry.TTL(t.Topic.Config().RowTTL) }

// ExpiryCheck checks the rows of one read operation against a single time, so that the operation
// sees a snapshot. The zero value takes that time when it is first needed.
type ExpiryCheck struct {
	now   time.Time
	clock *clockguard.Reading // taken at the first row that has expired by now
	sweep bool                // rows from a clock that was ahead can expire too
}

// ExpiryCheckAt returns the check for a reading of the clock.
func ExpiryCheckAt(r clockguard.Reading) ExpiryCheck {
	return ExpiryCheck{time.UnixMilli(r.Wall), &r, true}
}

// Start takes the time, unless c has one. Call it before taking the snapshot: at a later time, a row
// that has been renewed since the snapshot would count as expired.
func (c *ExpiryCheck) Start(s *Set) {
	if c.now.IsZero() {
		c.now = s.Now()
	}
}

// Expired reports whether a row of t has expired.
func (c *ExpiryCheck) Expired(t *Table, r *storetype.Row) bool {
	ttl := t.TTL()
	if ttl == 0 {
		return false
	}
	c.Start(t.set)
	now := c.now.UnixMilli()
	if !c.sweep && !ttl.Expired(r, now) {
		return false
	}
	if c.clock == nil {
		c.clock = new(t.set.opts.Guard.Read())
	}
	return ttl.Deadline(r, c.clock.Corrections) <= min(now, c.clock.Wall)
}

// Unconfirmed reports whether a row for which Expired was true has expired only through a step of the clock, or
// downtime, that is not confirmed yet. Such a row is hidden, but must not be deleted.
func (c *ExpiryCheck) Unconfirmed(t *Table, r *storetype.Row) bool {
	return r.Timestamp < c.clock.Resumed && c.clock.Skipped(t.TTL().Deadline(r, c.clock.Corrections))
}

// Now returns the time for the deadlines of rows.
func (s *Set) Now() time.Time { return s.opts.Guard.Stamp(s.opts.Clock.Now()) }

// startExpiryCheck returns the check for a read of this table alone.
func (t *Table) startExpiryCheck() (c ExpiryCheck) {
	if t.TTL() != 0 {
		c.Start(t.set)
	}
	return c
}

// ExpiresAt returns the header that makes a row expire at a time in Unix milliseconds.
func ExpiresAt(ms int64) recordbatch.RecordHeader {
	return recordbatch.RecordHeader{Key: expiry.Header, Value: strconv.AppendInt(nil, ms, 10)}
}
