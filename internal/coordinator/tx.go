package coordinator

import (
	"time"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// tx is one cycle of a partition's event loop: the records emitted by its requests, and the state
// with those records applied. Each request sees the changes of earlier ones. No response is sent
// before the records are durable; if the append fails, the state is discarded and reloaded. A
// rejected request emits nothing.
type tx struct {
	*state
	partition *partition
	opts      *Options
	now       time.Time // monotonic time, for timeouts
	date      time.Time // wall-clock time, for stored timestamps; may jump
	records   []KV
	bytes     int
	held      []*heldBatch // batches that the log may reject; see submitPending
	// responses are sent once the records are durable.
	responses []func()
}

var _ eventloop.Cycle = (*tx)(nil)

// Written implements eventloop.Cycle. A held batch counts as one record, even if it has none.
func (t *tx) Written() int { return len(t.records) + len(t.held) }

// Full implements eventloop.Cycle.
func (t *tx) Full() bool { return t.bytes > t.opts.MaxBatchBytes }

// finish completes the pending responses and signals the watchers, once the cycle is durable.
func (t *tx) finish() {
	for _, respond := range t.responses {
		respond()
	}
	t.partition.notifyWatchers()
}

// recordOverheadBytes is the approximate size of a record in a batch, excluding its key and value.
const recordOverheadBytes = 16

// emit adds a record to the cycle and applies it.
func (t *tx) emit(r record) {
	kv := r.kv()
	t.records = append(t.records, kv)
	t.bytes += kv.Bytes()
	r.apply(t.state)
}

func (t *tx) nowMs() int64 { return t.date.UnixMilli() }
