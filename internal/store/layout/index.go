package layout

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	indexVersion = 1

	indexHasProducer    = 1 << 0
	indexHasPosition    = 1 << 1
	indexHasTransaction = 1 << 2
)

var errIndexEntry = errors.New("index entry cannot be decoded")

// TxnKind is a batch's role in a transaction. It is stored in the index.
type TxnKind byte

// The roles.
const (
	TxnNone  TxnKind = iota
	TxnData          // transactional records
	TxnPlain         // transactional records without sequences, written by a coordinator
	TxnAbort         // a marker
	TxnCommit
)

// IsMarker reports whether the batch ends a transaction.
func (k TxnKind) IsMarker() bool { return k >= TxnAbort }

// TxnKindOf returns the role of a batch, and its marker if it is one.
func TxnKindOf(h *recordbatch.Header, batch []byte) (kind TxnKind, m recordbatch.Marker, err error) {
	switch {
	case !h.IsTransactional() && !h.IsControl():
		return TxnNone, m, nil
	case h.IsControl():
		m, err = recordbatch.ParseMarker(batch)
		if err != nil {
			return TxnNone, m, err
		}
		if m.Commit {
			return TxnCommit, m, nil
		}
		return TxnAbort, m, nil
	case h.ProducerID < 0 || h.ProducerEpoch < 0:
		return TxnNone, m, fmt.Errorf("%w: transactional batch has producer ID %d and epoch %d", recordbatch.ErrInvalidRecord, h.ProducerID, h.ProducerEpoch)
	case h.BaseSequence == recordbatch.NoSequence:
		return TxnPlain, m, nil
	}
	return TxnData, m, nil
}

// TimeBlock is the number of offsets whose index entries share a running maximum timestamp.
const TimeBlock base.Offset = 1 << 18

// IndexEntry describes one batch; its key holds the base offset.
type IndexEntry struct {
	LastOffsetDelta int32
	Records         int32 // current record count of the batch
	Size            int32 // current size of the batch in bytes
	Epoch           base.LeaderEpoch
	MaxTimestamp    int64  // running maximum up to this batch, ms
	BytesTotal      uint64 // cumulative bytes appended, never reduced
	RecordsTotal    uint64

	ProducerID    int64 // -1: none
	ProducerEpoch int16
	BaseSequence  int32 // -1: none, as for a marker

	Txn              TxnKind
	CoordinatorEpoch int32 // of a marker

	// These fields are set only in replicated partitions. They are 0 for batches written before the
	// partition became replicated; see ImplyPosition.
	Position   base.RaftIndex // position in the data key
	AppendedAt int64          // running maximum of the partition's command times, ms
}

// LastOffset returns the last offset of the batch, given its base offset.
func (e *IndexEntry) LastOffset(at base.Offset) base.Offset {
	return at + base.Offset(e.LastOffsetDelta)
}

// AppendTo appends the stored form of e to b.
func (e *IndexEntry) AppendTo(b []byte) []byte {
	flags := byte(0)
	sequenced := e.ProducerID >= 0 && (e.Txn == TxnNone || e.Txn == TxnData)
	if sequenced {
		flags |= indexHasProducer
	}
	if e.Position > 0 {
		flags |= indexHasPosition
	}
	if e.Txn != TxnNone {
		flags |= indexHasTransaction
	}
	b = append(b, indexVersion, flags)
	b = binary.AppendUvarint(b, uint64(e.LastOffsetDelta))
	b = binary.AppendUvarint(b, uint64(e.Records))
	b = binary.AppendUvarint(b, uint64(e.Size))
	b = binary.AppendUvarint(b, uint64(e.Epoch+1))
	b = binary.AppendVarint(b, e.MaxTimestamp)
	b = binary.AppendUvarint(b, e.BytesTotal)
	b = binary.AppendUvarint(b, e.RecordsTotal)
	if sequenced {
		b = binary.AppendUvarint(b, uint64(e.ProducerID))
		b = binary.AppendUvarint(b, uint64(e.ProducerEpoch))
		b = binary.AppendUvarint(b, uint64(e.BaseSequence))
	}
	if e.Position > 0 {
		b = binary.AppendUvarint(b, uint64(e.Position))
		b = binary.AppendVarint(b, e.AppendedAt)
	}
	if e.Txn == TxnNone {
		return b
	}
	b = append(b, byte(e.Txn))
	if !sequenced {
		b = binary.AppendUvarint(b, uint64(e.ProducerID))
		b = binary.AppendUvarint(b, uint64(e.ProducerEpoch))
	}
	if e.Txn.IsMarker() {
		b = binary.AppendVarint(b, int64(e.CoordinatorEpoch))
	}
	return b
}

// Decode decodes b into e.
func (e *IndexEntry) Decode(b []byte) error {
	if len(b) < 2 || b[0] != indexVersion || b[1]&^(indexHasProducer|indexHasPosition|indexHasTransaction) != 0 {
		return errIndexEntry
	}
	flags := b[1]
	d := binfmt.NewDecoder(b[2:])
	e.LastOffsetDelta = int32(d.UvarintUpTo(math.MaxInt32))
	e.Records = int32(d.UvarintUpTo(math.MaxInt32))
	e.Size = int32(d.UvarintUpTo(math.MaxInt32))
	e.Epoch = base.LeaderEpoch(int64(d.UvarintUpTo(1<<31)) - 1)
	e.MaxTimestamp = d.Varint()
	e.BytesTotal = d.UvarintUpTo(math.MaxInt64)
	e.RecordsTotal = d.UvarintUpTo(math.MaxInt64)
	e.ProducerID, e.ProducerEpoch, e.BaseSequence = -1, -1, -1
	if flags&indexHasProducer != 0 {
		e.ProducerID = int64(d.UvarintUpTo(math.MaxInt64))
		e.ProducerEpoch = int16(d.UvarintUpTo(math.MaxInt16))
		e.BaseSequence = int32(d.UvarintUpTo(math.MaxInt32))
	}
	e.Position, e.AppendedAt = 0, 0
	if flags&indexHasPosition != 0 {
		e.Position = base.RaftIndex(d.Uvarint())
		e.AppendedAt = d.Varint()
		d.Require(e.Position != 0)
	}
	e.Txn, e.CoordinatorEpoch = TxnNone, 0
	if flags&indexHasTransaction != 0 {
		e.decodeTransaction(&d, flags&indexHasProducer != 0)
	}
	if !d.Done() {
		return errIndexEntry
	}
	return nil
}

func (e *IndexEntry) decodeTransaction(d *binfmt.Decoder, sequenced bool) {
	e.Txn = TxnKind(d.Uint8())
	d.Require(e.Txn != TxnNone && e.Txn <= TxnCommit && sequenced == (e.Txn == TxnData))
	if !sequenced {
		e.ProducerID = int64(d.UvarintUpTo(math.MaxInt64))
		e.ProducerEpoch = int16(d.UvarintUpTo(math.MaxInt16))
	}
	if e.Txn.IsMarker() {
		v := d.Varint()
		e.CoordinatorEpoch = int32(v)
		d.Require(int64(e.CoordinatorEpoch) == v)
	}
}

// ImplyPosition fills in the position of a batch written before its partition became replicated (see
// Store.AdoptShard). Such a batch stays at its base offset.
func (e *IndexEntry) ImplyPosition(at base.Offset) {
	if e.Position == 0 {
		e.Position = base.RaftIndex(at)
	}
}

// SetTransaction sets the transaction fields of an index entry.
func (e *IndexEntry) SetTransaction(kind TxnKind, h *recordbatch.Header, m recordbatch.Marker) {
	if kind != TxnNone {
		e.Txn, e.ProducerID, e.ProducerEpoch, e.CoordinatorEpoch = kind, h.ProducerID, h.ProducerEpoch, m.CoordinatorEpoch
	}
}
