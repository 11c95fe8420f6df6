package producers

import (
	"container/heap"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// sequenceWindow is the number of batches tracked per producer. A retry of one of them gets the
	// original offset (KIP-98).
	sequenceWindow = 5
	// maxProducers bounds the producer state; beyond it, the longest-idle producer is
	// evicted. Producers with an open transaction do not count; their coordinator limits them.
	maxProducers = 10_000
)

// producedBatch is one batch in the sequence window.
type producedBatch struct {
	firstSequence int32
	lastSequence  int32
	baseOffset    base.Offset
}

// producerEntry is a partition's state for one producer.
//
// Invariants: 0 <= count <= sequenceWindow; the batches [0, count) are in append order, the newest
// last. count is 0 only if the epoch has had nothing but markers or transactional offset commits.
type producerEntry struct {
	epoch         int16
	count         int8
	batches       [sequenceWindow]producedBatch
	lastTimestamp int64 // append time of the latest batch, ms

	id   int64
	slot int // 1 + the index in Table.idle, or 0
}

// lastSequence returns the last sequence of the latest batch, or recordbatch.NoSequence.
func (e *producerEntry) lastSequence() int32 {
	if e.count == 0 {
		return recordbatch.NoSequence
	}
	return e.batches[e.count-1].lastSequence
}

// nextSequence returns the expected base sequence of the producer's next batch.
func (e *producerEntry) nextSequence() int32 {
	if e.count == 0 {
		return 0
	}
	return sequenceAfter(e.lastSequence(), 1)
}

func (e *producerEntry) push(b producedBatch) {
	if e.count == sequenceWindow {
		copy(e.batches[:], e.batches[1:])
		e.count--
	}
	e.batches[e.count] = b
	e.count++
}

// Table is the producer state of one partition. The zero value is empty.
type Table struct {
	entries map[int64]*producerEntry
	idle    idleProducers // the entries without an open transaction
	txns    transactions
}

// Reset empties the table.
func (t *Table) Reset() {
	t.entries, t.idle = nil, nil
	t.txns.reset()
}

// idleProducers is a heap with the longest-idle producer first. Ties go to the smallest ID, so that
// all replicas evict the same producer.
type idleProducers []*producerEntry

func (h idleProducers) Len() int { return len(h) }

func (h idleProducers) Less(i, j int) bool {
	a, b := h[i], h[j]
	return a.lastTimestamp < b.lastTimestamp || a.lastTimestamp == b.lastTimestamp && a.id < b.id
}

func (h idleProducers) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].slot, h[j].slot = i+1, j+1
}

func (h *idleProducers) Push(x any) {
	e := x.(*producerEntry)
	*h = append(*h, e)
	e.slot = len(*h)
}

func (h *idleProducers) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last], *h, e.slot = nil, (*h)[:last], 0
	return e
}

// sequenceAfter returns the sequence n after s; it wraps from MaxInt32 to 0.
func sequenceAfter(s int32, n int32) int32 {
	return int32((int64(s) + int64(n)) & math.MaxInt32)
}

// record adds an appended batch to the sequence window.
func (t *Table) record(id int64, epoch int16, firstSequence, records int32, at base.Offset, timestamp int64) {
	e := t.entry(id, epoch)
	t.touch(e, timestamp)
	e.push(producedBatch{firstSequence: firstSequence, lastSequence: sequenceAfter(firstSequence, records-1), baseOffset: at})
}

// touch sets a producer's last activity, and updates t.idle to it and to the producer's transaction
// state.
func (t *Table) touch(e *producerEntry, timestamp int64) {
	changed := e.lastTimestamp != timestamp
	e.lastTimestamp = timestamp
	switch open := t.txns.isOpen(e.id); {
	case open && e.slot > 0:
		heap.Remove(&t.idle, e.slot-1)
	case !open && e.slot == 0:
		heap.Push(&t.idle, e)
	case !open && changed && len(t.idle) > 1:
		heap.Fix(&t.idle, e.slot-1)
	}
}

// entry returns the producer's entry for an epoch, creating or resetting it as needed. The caller
// must touch it.
func (t *Table) entry(id int64, epoch int16) *producerEntry {
	e := t.entries[id]
	if e == nil {
		if t.entries == nil {
			t.entries = make(map[int64]*producerEntry)
		}
		t.evictIfFull()
		e = &producerEntry{id: id, epoch: epoch}
		t.entries[id] = e
	}
	if epoch != e.epoch {
		e.epoch, e.count = epoch, 0
	}
	return e
}

// evictIfFull frees capacity for one more producer without an open transaction.
func (t *Table) evictIfFull() {
	if len(t.idle) >= maxProducers {
		t.forget(t.idle[0])
	}
}

// forget removes a producer that has no open transaction.
func (t *Table) forget(e *producerEntry) {
	heap.Remove(&t.idle, e.slot-1)
	delete(t.entries, e.id)
	t.txns.forget(e.id)
}

// Expire removes producers that were last active before the given time (producer.id.expiration.ms)
// and have no open transaction.
func (t *Table) Expire(before int64) {
	for len(t.idle) > 0 && t.idle[0].lastTimestamp < before {
		t.forget(t.idle[0])
	}
}

// Track updates the producer state from the index entry of an appended batch.
func (t *Table) Track(at base.Offset, e *layout.IndexEntry, now int64) {
	if e.ProducerID < 0 {
		return
	}
	if e.BaseSequence >= 0 {
		// The last offset delta survives compaction, the record count does not.
		t.record(e.ProducerID, e.ProducerEpoch, e.BaseSequence, e.LastOffsetDelta+1, at, now)
	}
	if e.Txn != layout.TxnNone {
		t.trackTxnBatch(at, e, now)
	}
}

// ReplicatedExpiration is how long a replicated partition keeps an idle producer's state.
// It is not configurable, because replicas with different values would disagree about duplicates.
const ReplicatedExpiration = 24 * time.Hour

// ForgetExpired removes a producer that has no open transaction and has been idle for
// ReplicatedExpiration at the command time now (ms). All replicas do this at the same
// commands, regardless of when Expire last ran.
func (t *Table) ForgetExpired(id, now int64) {
	if e := t.entries[id]; e != nil && e.lastTimestamp < now-ReplicatedExpiration.Milliseconds() && !t.txns.isOpen(id) {
		t.forget(e)
	}
}
