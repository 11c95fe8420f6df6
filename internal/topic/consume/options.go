package consume

import (
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Env holds the parts of a Log that its consumers share.
type Env struct {
	Catalog *catalog.Catalog
	Calls   *calls.Gate
	Logger  *slog.Logger
	Metrics *Metrics
	Memory  memory.Budget
}

// Metrics counts the reads of a Log. A fetch, poll or run updates it once, whatever its number of records.
type Metrics struct {
	Fetches, Bytes, Records atomic.Int64
	SkippedOffsets          atomic.Int64 // by a reset policy
}

// Fetched counts a read of a partition.
func (m *Metrics) Fetched(bytes int) {
	m.Fetches.Add(1)
	m.Bytes.Add(int64(bytes))
}

// Delivered counts records returned to the program.
func (m *Metrics) Delivered(records int) { m.Records.Add(int64(records)) }

// ResetPolicy determines where a position that is out of range moves (auto.offset.reset).
type ResetPolicy uint8

// The reset policies, which have the same values as those of the root package.
const (
	ResetNone ResetPolicy = iota // the position stays, and reading fails
	ResetEarliest
	ResetLatest
)

// Options are the settings of one consumer. The root package's ConsumerOption functions document them.
type Options struct {
	Group          string // of a member, for its errors
	Reset          ResetPolicy
	Reuse          bool // each Poll overwrites the result of the previous one
	Uncommitted    bool
	RejectGaps     bool // a read fails with a *GapError rather than pass offsets that compaction or a salvage has removed
	MaxPollRecords int
	MaxPollBytes   int
	FetchBytes     int
	// NeedsTombstones makes a read fail rather than pass a tombstone that compaction has removed, unless Reset is set.
	NeedsTombstones bool
	// BeforeWait, if not nil, is called before a poll blocks. If it returns an error, the poll fails with it.
	BeforeWait func(ctx context.Context) error
	// BeforeRun, if not nil, is called with consecutive records of a partition, before an iteration yields the first of them.
	// They are valid until the next call, or the end of the iteration.
	BeforeRun func([]engine.Record)
}

const (
	maxPollRecordsMax = 1 << 20
	fetchBytesMax     = 1 << 30
)

// DefaultOptions returns the settings of a consumer without options.
func DefaultOptions() Options {
	return Options{MaxPollRecords: 500, MaxPollBytes: 50 << 20, FetchBytes: 1 << 20}
}

// Validate returns a *engine.ConfigError for the first invalid field.
func (o *Options) Validate() error {
	bad := func(name string, value int, rule string) error {
		return &engine.ConfigError{Property: name, Value: strconv.Itoa(value), Rule: rule}
	}
	switch {
	case o.Reset > ResetLatest:
		return bad("auto.offset.reset", int(o.Reset), "must be ResetNone, ResetEarliest or ResetLatest")
	case o.MaxPollRecords < 1 || o.MaxPollRecords > maxPollRecordsMax:
		return bad("max.poll.records", o.MaxPollRecords, "must be from 1 to 1048576")
	case o.MaxPollBytes < 1 || o.MaxPollBytes > fetchBytesMax:
		return bad("fetch.max.bytes", o.MaxPollBytes, "must be from 1 to 1073741824 bytes")
	case o.FetchBytes < 1 || o.FetchBytes > fetchBytesMax:
		return bad("max.partition.fetch.bytes", o.FetchBytes, "must be from 1 to 1073741824 bytes")
	}
	return nil
}
