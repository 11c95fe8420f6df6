package watch

import (
	"container/list"
	"context"
	"log/slog"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
)

const (
	// BufferBytes limits the queued records of all watchers of a Log.
	BufferBytes = 32 << 20
	// queueShare is the inverse of the part of the budget that one queue may take.
	queueShare = 4
)

// Options configures a Hub.
type Options struct {
	// Closing is canceled when the Log begins to close. Its cause ends all watchers.
	Closing context.Context
	// Begin registers a call that the Log's Close waits for, and End ends it.
	Begin func(context.Context) error
	End   func()
	// Fetched counts a read that has returned data.
	Fetched     func(bytes int)
	Logger      *slog.Logger
	Labels      *goroutine.Labels
	BufferBytes int
}

// Table describes a table to a Hub.
type Table struct {
	ID   engine.TopicID
	Name string
	// Partitions are consecutive, from the number First on. Records and errors have their index, not their number.
	Partitions []engine.Partition
	First      int32
	// Err returns an error once the table is deleted. Notify makes that send on wake, until stop is called.
	Err    func() error
	Notify func(wake chan<- struct{}) (stop func())
}

// tableKey identifies a table. A topic can gain partitions while it is not a table.
type tableKey struct {
	id         engine.TopicID
	first      int32
	partitions int
}

func (t *Table) key() tableKey { return tableKey{t.ID, t.First, len(t.Partitions)} }

// Metrics is a snapshot of a Hub's gauges and counters.
type Metrics struct {
	Watchers      int
	StaleTables   int   // see watchedTable.monitor
	BufferedBytes int64 // at most Options.BufferBytes
	Overflows     int64 // times that a watcher's queue was full or dropped
}

// Hub holds the watchers of a Log. It is safe for concurrent use. It needs no closing: its goroutines end
// with Options.Closing, and count as calls.
type Hub struct {
	Options
	// Feeds have their own decoders, so that they do not wait for the disk reads of lagging watchers.
	feedDecoders, lagDecoders decoderPool

	mu      sync.Mutex // also guards the tables, feeds and watchers
	tables  map[tableKey]*watchedTable
	queues  list.List // of the watchers with queued records, least recently read first
	metrics Metrics
}

// NewHub returns a Hub without watchers.
func NewHub(o Options) *Hub {
	return &Hub{Options: o, feedDecoders: newDecoderPool(), lagDecoders: newDecoderPool(), tables: make(map[tableKey]*watchedTable)}
}

// Metrics returns the current metrics.
func (h *Hub) Metrics() Metrics {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.metrics
}

// Watch returns a watcher of a table, which must be closed. It receives no records before Start, but the
// table is monitored from now on. The caller must be between Options.Begin and End.
func (h *Hub) Watch(t Table) (*Watcher, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	table := h.tables[t.key()]
	if table == nil {
		table = &watchedTable{Table: t, hub: h, faults: statelog.New(h.Logger, base.SystemClock{})}
		if err := h.start(&table.monitoring, table.monitor); err != nil {
			return nil, err
		}
		h.tables[t.key()] = table
	}
	table.watchers++
	h.metrics.Watchers++
	return &Watcher{table: table, wake: make(chan struct{}, 1)}, nil
}

// task is a goroutine of the hub.
type task struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when it has ended
}

func (h *Hub) start(t *task, run func(context.Context)) error {
	if err := h.Begin(context.Background()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(h.Closing)
	t.cancel, t.done = cancel, make(chan struct{})
	go func() {
		defer h.End()
		defer close(t.done)
		h.Labels.Set(goroutine.Watch)
		run(ctx)
	}()
	return nil
}

func (t *task) stop() {
	t.cancel()
	<-t.done
}

// trimLocked drops queues until the rest fit in the budget.
func (h *Hub) trimLocked() {
	for h.metrics.BufferedBytes > int64(h.BufferBytes) {
		w := h.queues.Front().Value.(*Watcher)
		w.table.overflowLocked()
		w.dropQueueLocked()
	}
}
