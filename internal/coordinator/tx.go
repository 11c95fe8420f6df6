package coordinator

import "time"

// tx is one round of a partition's event loop: the records emitted by its requests, and the state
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
	held      *heldBatch // the current request's batch, which the log may reject
	// responses are sent once the records are durable.
	responses []func()
}

// recordOverheadBytes is the approximate size of a record in a batch, excluding its key and value.
const recordOverheadBytes = 16

// emit adds a record to the round and applies it.
func (t *tx) emit(r record) {
	kv := r.kv()
	t.records = append(t.records, kv)
	t.bytes += kv.Bytes()
	r.apply(t.state)
}

func (t *tx) nowMs() int64 { return t.date.UnixMilli() }
