package update

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update/merge"
)

// Options configures a Runner.
type Options struct {
	Committer engine.Committer
	Buffers   *txbuf.Factory
	Tables    *table.Set
	Catalog   *catalog.Catalog
	Calls     *calls.Gate
	Callouts  *goroutine.Callouts
	Labels    *goroutine.Labels
	Clock     base.Clock
	Logger    *slog.Logger
	// MergeWindow is merge.Options.Window.
	MergeWindow time.Duration
	// Allocate returns a zero Tx and the root package's handle for it, which contains it.
	Allocate func() (tx *Tx, handle any)
	// IsLeaderError recognizes an engine.LeaderError, also in the root package's form, which a function may return.
	IsLeaderError func(error) bool
}

// Runner runs the transactions of a Log. It is safe for concurrent use, and needs no closing.
type Runner struct {
	Options
	turns     turn.Queue[*commitGroup] // for contended rows; the owner is nil unless calls may join
	abandoned abandonedTxs
	merger    *merge.Merger
	counters  Counters
}

// NewRunner returns the Runner of a Log.
func NewRunner(o Options) *Runner {
	r := &Runner{Options: o}
	r.merger = merge.New(merge.Options{Committer: o.Committer, Buffers: o.Buffers, Window: o.MergeWindow, Left: r.noteLeft})
	return r
}

// Metrics describes the calls of Update.
func (r *Runner) Metrics() Metrics { return r.counters.Read() }

// Merged returns the number of Update calls that a merged commit has stored.
func (r *Runner) Merged() int64 { return r.merger.Merged.Load() }

// Metrics has the same fields as the root package's TransactionMetrics.
type Metrics struct{ Commits, Conflicts, Retries int64 }

// Counters counts one kind of transaction.
type Counters struct{ Commits, Conflicts, Retries atomic.Int64 }

// Read returns the current counts.
func (c *Counters) Read() Metrics {
	return Metrics{Commits: c.Commits.Load(), Conflicts: c.Conflicts.Load(), Retries: c.Retries.Load()}
}
