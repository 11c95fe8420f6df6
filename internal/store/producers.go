package store

import (
	"container/heap"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// sequenceWindow is the number of batches tracked per producer. A retry of one of them gets the
	// original offset (KIP-98).
	sequenceWindow = 5
	// maxProducersPerPartition bounds the producer state; beyond it, the longest-idle producer is
	// evicted. Producers with an open transaction do not count; their coordinator limits them.
	maxProducersPerPartition = 10_000
	// producerSnapshotEvery is the number of batches between producer snapshots. It bounds the
	// index entries replayed when a partition is opened.
	producerSnapshotEvery = 4096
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
	slot int // 1 + the index in producerTable.idle, or 0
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

// producerTable is the idempotence state of one partition.
type producerTable struct {
	entries map[int64]*producerEntry
	idle    idleProducers // the entries without an open transaction
	txns    transactions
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

// check validates a batch's epoch and sequence. For a duplicate, it returns the original batch from
// the sequence window.
func (t *producerTable) check(p base.PartitionID, id int64, epoch int16, firstSequence, records int32) (retry *producedBatch, err error) {
	e := t.entries[id]
	if e == nil {
		return nil, nil // as in Kafka, an unknown producer may start at any sequence
	}
	fail := func(rule error, expectedNext int32) error {
		return &SequenceError{Partition: p, ProducerID: id, Epoch: epoch, Sequence: firstSequence,
			ExpectedEpoch: e.epoch, ExpectedNext: expectedNext, Rule: rule}
	}
	next := e.nextSequence()
	switch {
	case epoch < e.epoch:
		return nil, fail(ErrInvalidProducerEpoch, next)
	case epoch > e.epoch:
		if firstSequence != 0 {
			return nil, fail(ErrOutOfOrderSequence, 0)
		}
		return nil, nil
	}
	last := sequenceAfter(firstSequence, records-1)
	for i := range e.count {
		if b := &e.batches[i]; b.firstSequence == firstSequence && b.lastSequence == last {
			return b, nil
		}
	}
	if firstSequence != next {
		return nil, fail(ErrOutOfOrderSequence, next)
	}
	return nil, nil
}

// record adds an appended batch to the sequence window.
func (t *producerTable) record(id int64, epoch int16, firstSequence, records int32, at base.Offset, timestamp int64) {
	e := t.entry(id, epoch)
	t.touch(e, timestamp)
	e.push(producedBatch{firstSequence: firstSequence, lastSequence: sequenceAfter(firstSequence, records-1), baseOffset: at})
}

// touch sets a producer's last activity, and updates t.idle to it and to the producer's transaction
// state.
func (t *producerTable) touch(e *producerEntry, timestamp int64) {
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
func (t *producerTable) entry(id int64, epoch int16) *producerEntry {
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
func (t *producerTable) evictIfFull() {
	if len(t.idle) >= maxProducersPerPartition {
		t.forget(t.idle[0])
	}
}

// forget removes a producer that has no open transaction.
func (t *producerTable) forget(e *producerEntry) {
	heap.Remove(&t.idle, e.slot-1)
	delete(t.entries, e.id)
	t.txns.forget(e.id)
}

// expire removes producers that were last active before the given time (producer.id.expiration.ms)
// and have no open transaction.
func (t *producerTable) expire(before int64) {
	for len(t.idle) > 0 && t.idle[0].lastTimestamp < before {
		t.forget(t.idle[0])
	}
}

// trackBatch updates the producer state from the index entry of an appended batch.
func (t *producerTable) trackBatch(at base.Offset, e *layout.IndexEntry, now int64) {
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

// replicatedProducerExpiration is how long a replicated partition keeps an idle producer's state.
// It is not configurable, because replicas with different values would disagree about duplicates.
const replicatedProducerExpiration = 24 * time.Hour

// forgetExpired removes a producer that has no open transaction and has been idle for
// replicatedProducerExpiration at the command time now (ms). All replicas do this at the same
// commands, regardless of when expire last ran.
func (t *producerTable) forgetExpired(id, now int64) {
	if e := t.entries[id]; e != nil && e.lastTimestamp < now-replicatedProducerExpiration.Milliseconds() && !t.txns.isOpen(id) {
		t.forget(e)
	}
}

const (
	producersVersion = 1
	// producersVersionTransactions is the version of a snapshot that includes transaction state.
	producersVersionTransactions = 2
)

var errProducerSnapshot = errors.New("producer snapshot cannot be decoded")

// encode returns a snapshot of the table at end offset next. The encoding is deterministic.
func (t *producerTable) encode(next base.Offset) []byte {
	b := make([]byte, 0, 16+len(t.entries)*48)
	version := byte(producersVersion)
	if len(t.txns.producers) > 0 {
		version = producersVersionTransactions
	}
	b = append(b, version)
	b = binary.AppendUvarint(b, uint64(next))
	b = binary.AppendUvarint(b, uint64(len(t.entries)))
	for _, id := range slices.Sorted(maps.Keys(t.entries)) {
		e := t.entries[id]
		b = binary.AppendUvarint(b, uint64(id))
		b = binary.AppendUvarint(b, uint64(e.epoch))
		b = binary.AppendVarint(b, e.lastTimestamp)
		b = append(b, byte(e.count))
		for _, x := range e.batches[:e.count] {
			b = binary.AppendUvarint(b, uint64(x.firstSequence))
			b = binary.AppendUvarint(b, uint64(x.lastSequence))
			b = binary.AppendUvarint(b, uint64(x.baseOffset))
		}
		if version == producersVersionTransactions {
			x := t.txns.of(id)
			b = binary.AppendUvarint(b, uint64(x.first+1))
			b = binary.AppendUvarint(b, uint64(x.ended+1))
			b = binary.AppendVarint(b, int64(x.coordinatorEpoch))
		}
	}
	return b
}

// decode replaces the table with a snapshot and returns the snapshot's exclusive end offset.
func (t *producerTable) decode(b []byte) (base.Offset, error) {
	if len(b) == 0 || (b[0] != producersVersion && b[0] != producersVersionTransactions) {
		return 0, errProducerSnapshot
	}
	withTransactions := b[0] == producersVersionTransactions
	d := binfmt.NewDecoder(b[1:])
	next := d.Offset()
	most := uint64(maxProducersPerPartition)
	if withTransactions { // producers with open transactions are exempt from the limit
		most = uint64(d.Len())
	}
	n := d.UvarintUpTo(most)
	t.entries = make(map[int64]*producerEntry, min(n, uint64(d.Len())))
	for range n {
		id := int64(d.UvarintUpTo(math.MaxInt64))
		e := &producerEntry{id: id, epoch: int16(d.UvarintUpTo(math.MaxInt16)), lastTimestamp: d.Varint()}
		count := d.Uint8()
		if d.Failed() || count > sequenceWindow || (withTransactions && t.entries[id] != nil) {
			return 0, errProducerSnapshot
		}
		e.count = int8(count)
		for i := range e.count {
			e.batches[i] = producedBatch{
				firstSequence: int32(d.UvarintUpTo(math.MaxInt32)),
				lastSequence:  int32(d.UvarintUpTo(math.MaxInt32)),
				baseOffset:    d.Offset(),
			}
		}
		t.entries[id] = e
		if withTransactions {
			x := transaction{first: d.Offset() - 1, ended: d.Offset() - 1}
			x.coordinatorEpoch = int32(d.Varint())
			if x.first >= 0 || x.ended >= 0 {
				t.txns.set(id, x)
			}
		}
		if _, ok := t.txns.producers[id]; e.count == 0 && !ok {
			return 0, errProducerSnapshot
		}
	}
	if !d.Done() || withTransactions != (len(t.txns.producers) > 0) || len(t.entries)-len(t.txns.open) > maxProducersPerPartition {
		return 0, errProducerSnapshot
	}
	t.idle = make(idleProducers, 0, len(t.entries))
	for _, e := range t.entries {
		t.touch(e, e.lastTimestamp)
	}
	return next, nil
}
