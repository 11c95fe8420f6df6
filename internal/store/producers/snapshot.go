package producers

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

const (
	producersVersion = 1
	// producersVersionTransactions is the version of a snapshot that includes transaction state.
	producersVersionTransactions = 2
)

var errProducerSnapshot = errors.New("producer snapshot cannot be decoded")

// Encode returns a snapshot of the table at end offset next. The encoding is deterministic.
func (t *Table) Encode(next base.Offset) []byte {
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
			b = binary.AppendUvarint(b, uint64(x.First+1))
			b = binary.AppendUvarint(b, uint64(x.Ended+1))
			b = binary.AppendVarint(b, int64(x.CoordinatorEpoch))
		}
	}
	return b
}

// Decode replaces the table with a snapshot and returns the snapshot's exclusive end offset.
func (t *Table) Decode(b []byte) (base.Offset, error) {
	if len(b) == 0 || (b[0] != producersVersion && b[0] != producersVersionTransactions) {
		return 0, errProducerSnapshot
	}
	withTransactions := b[0] == producersVersionTransactions
	d := binfmt.NewDecoder(b[1:])
	next := d.Offset()
	most := uint64(maxProducers)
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
			x := Transaction{First: d.Offset() - 1, Ended: d.Offset() - 1}
			x.CoordinatorEpoch = int32(d.Varint())
			if x.First >= 0 || x.Ended >= 0 {
				t.txns.set(id, x)
			}
		}
		if _, ok := t.txns.producers[id]; e.count == 0 && !ok {
			return 0, errProducerSnapshot
		}
	}
	if !d.Done() || withTransactions != (len(t.txns.producers) > 0) || len(t.entries)-len(t.txns.open) > maxProducers {
		return 0, errProducerSnapshot
	}
	t.idle = make(idleProducers, 0, len(t.entries))
	for _, e := range t.entries {
		t.touch(e, e.lastTimestamp)
	}
	return next, nil
}
