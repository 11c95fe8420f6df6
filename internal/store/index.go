package store

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
)

const (
	indexVersion = 1

	indexHasProducer    = 1 << 0
	indexHasPosition    = 1 << 1
	indexHasTransaction = 1 << 2
)

var errIndexEntry = errors.New("index entry cannot be decoded")

// indexEntry describes one batch; its key holds the base offset.
type indexEntry struct {
	lastOffsetDelta int32
	records         int32 // current record count of the batch
	size            int32 // current size of the batch in bytes
	epoch           base.LeaderEpoch
	maxTimestamp    int64  // running maximum up to this batch, ms; see timeBlock
	bytesTotal      uint64 // cumulative bytes appended, never reduced
	recordsTotal    uint64

	producerID    int64 // -1: none
	producerEpoch int16
	baseSequence  int32 // -1: none, as for a marker

	txn              txnKind
	coordinatorEpoch int32 // of a marker

	// These fields are set only in replicated partitions. They are 0 for batches written before the
	// partition became replicated; see implied.
	position   base.RaftIndex // position in the data key
	appendedAt int64          // running maximum of the partition's command times, ms
}

// lastOffset returns the last offset of the batch, given its base offset.
func (e *indexEntry) lastOffset(at base.Offset) base.Offset {
	return at + base.Offset(e.lastOffsetDelta)
}

func (e *indexEntry) appendTo(b []byte) []byte {
	flags := byte(0)
	sequenced := e.producerID >= 0 && (e.txn == txnNone || e.txn == txnData)
	if sequenced {
		flags |= indexHasProducer
	}
	if e.position > 0 {
		flags |= indexHasPosition
	}
	if e.txn != txnNone {
		flags |= indexHasTransaction
	}
	b = append(b, indexVersion, flags)
	b = binary.AppendUvarint(b, uint64(e.lastOffsetDelta))
	b = binary.AppendUvarint(b, uint64(e.records))
	b = binary.AppendUvarint(b, uint64(e.size))
	b = binary.AppendUvarint(b, uint64(e.epoch+1))
	b = binary.AppendVarint(b, e.maxTimestamp)
	b = binary.AppendUvarint(b, e.bytesTotal)
	b = binary.AppendUvarint(b, e.recordsTotal)
	if sequenced {
		b = binary.AppendUvarint(b, uint64(e.producerID))
		b = binary.AppendUvarint(b, uint64(e.producerEpoch))
		b = binary.AppendUvarint(b, uint64(e.baseSequence))
	}
	if e.position > 0 {
		b = binary.AppendUvarint(b, uint64(e.position))
		b = binary.AppendVarint(b, e.appendedAt)
	}
	if e.txn == txnNone {
		return b
	}
	b = append(b, byte(e.txn))
	if !sequenced {
		b = binary.AppendUvarint(b, uint64(e.producerID))
		b = binary.AppendUvarint(b, uint64(e.producerEpoch))
	}
	if e.txn.isMarker() {
		b = binary.AppendVarint(b, int64(e.coordinatorEpoch))
	}
	return b
}

func (e *indexEntry) decode(b []byte) error {
	if len(b) < 2 || b[0] != indexVersion || b[1]&^(indexHasProducer|indexHasPosition|indexHasTransaction) != 0 {
		return errIndexEntry
	}
	flags := b[1]
	d := binfmt.NewDecoder(b[2:])
	e.lastOffsetDelta = int32(d.UvarintUpTo(math.MaxInt32))
	e.records = int32(d.UvarintUpTo(math.MaxInt32))
	e.size = int32(d.UvarintUpTo(math.MaxInt32))
	e.epoch = base.LeaderEpoch(int64(d.UvarintUpTo(1<<31)) - 1)
	e.maxTimestamp = d.Varint()
	e.bytesTotal = d.UvarintUpTo(math.MaxInt64)
	e.recordsTotal = d.UvarintUpTo(math.MaxInt64)
	e.producerID, e.producerEpoch, e.baseSequence = -1, -1, -1
	if flags&indexHasProducer != 0 {
		e.producerID = int64(d.UvarintUpTo(math.MaxInt64))
		e.producerEpoch = int16(d.UvarintUpTo(math.MaxInt16))
		e.baseSequence = int32(d.UvarintUpTo(math.MaxInt32))
	}
	e.position, e.appendedAt = 0, 0
	if flags&indexHasPosition != 0 {
		e.position = base.RaftIndex(d.Uvarint())
		e.appendedAt = d.Varint()
		d.Require(e.position != 0)
	}
	e.txn, e.coordinatorEpoch = txnNone, 0
	if flags&indexHasTransaction != 0 {
		e.decodeTransaction(&d, flags&indexHasProducer != 0)
	}
	if !d.Done() {
		return errIndexEntry
	}
	return nil
}

func (e *indexEntry) decodeTransaction(d *binfmt.Decoder, sequenced bool) {
	e.txn = txnKind(d.Uint8())
	d.Require(e.txn != txnNone && e.txn <= txnCommit && sequenced == (e.txn == txnData))
	if !sequenced {
		e.producerID = int64(d.UvarintUpTo(math.MaxInt64))
		e.producerEpoch = int16(d.UvarintUpTo(math.MaxInt16))
	}
	if e.txn.isMarker() {
		v := d.Varint()
		e.coordinatorEpoch = int32(v)
		d.Require(int64(e.coordinatorEpoch) == v)
	}
}

// implied fills in the position of a batch written before its partition became replicated (see
// AdoptShard). Such a batch stays at its base offset.
func (e *indexEntry) implied(at base.Offset) {
	if e.position == 0 {
		e.position = base.RaftIndex(at)
	}
}
