package recordbatch

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/leatlog/leat/internal/base"
)

const (
	// HeaderSize is the size of a batch's header in bytes; the records follow.
	HeaderSize = 61
	// Magic is the message format that this package reads and writes.
	Magic = 2
	// NoProducerID is the producer ID of a non-idempotent batch.
	NoProducerID = -1
	// NoProducerEpoch is the epoch that goes with NoProducerID.
	NoProducerEpoch = -1
	// NoSequence is the base sequence that goes with NoProducerID.
	NoSequence = -1

	// noTimestamp is the timestamp of a record without one.
	noTimestamp = -1

	// prefixSize is the size of the base offset and length fields, which BatchLength excludes.
	prefixSize = 12
	// minRecordSize is the size of the smallest record: seven one-byte fields.
	minRecordSize = 7
)

// Byte offsets of the header fields. See the diagram in doc.go.
const (
	posBaseOffset      = 0
	posBatchLength     = 8
	posLeaderEpoch     = 12
	posMagic           = 16
	posCRC             = 17
	posAttributes      = 21
	posLastOffsetDelta = 23
	posBaseTimestamp   = 27
	posMaxTimestamp    = 35
	posProducerID      = 43
	posProducerEpoch   = 51
	posBaseSequence    = 53
	posNumRecords      = 57
)

// castagnoli is the read-only CRC-32C table.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header is the fixed part of a batch.
type Header struct {
	BaseOffset      base.Offset      // of the first record, before any compaction
	BatchLength     int32            // bytes after this field; see Size for the total
	LeaderEpoch     base.LeaderEpoch // of the leader that appended the batch
	Magic           int8
	CRC             uint32 // CRC-32C of everything from the attributes on
	Attributes      Attributes
	LastOffsetDelta int32 // of the last record, before any compaction
	BaseTimestamp   int64 // Unix milliseconds; the delete horizon if HasDeleteHorizon
	MaxTimestamp    int64 // Unix milliseconds
	ProducerID      int64 // NoProducerID for none
	ProducerEpoch   int16
	BaseSequence    int32 // sequence number of the first record
	NumRecords      int32 // less than LastOffsetDelta+1 if compaction removed records
}

// Size returns the size of the batch in bytes, including the header.
func (h *Header) Size() int { return prefixSize + int(h.BatchLength) }

// LastOffset returns the offset of the batch's last record, before any compaction.
func (h *Header) LastOffset() base.Offset { return h.BaseOffset + base.Offset(h.LastOffsetDelta) }

// NextOffset returns the offset after the batch.
func (h *Header) NextOffset() base.Offset { return h.LastOffset() + 1 }

// Codec returns the compression codec of the records.
func (h *Header) Codec() Codec { return h.Attributes.Codec() }

// TimestampType returns the batch's timestamp type.
func (h *Header) TimestampType() TimestampType {
	if h.Attributes&logAppendTimeBit != 0 {
		return LogAppendTime
	}
	return CreateTime
}

// IsTransactional reports whether the batch is part of a transaction (KIP-98).
func (h *Header) IsTransactional() bool { return h.Attributes&transactionalBit != 0 }

// IsControl reports whether the batch holds a transaction marker rather than user records.
// Consumers skip such batches (KIP-98).
func (h *Header) IsControl() bool { return h.Attributes&controlBit != 0 }

// HasDeleteHorizon reports whether BaseTimestamp is the time after which compaction may remove the
// batch's tombstones (KIP-534).
func (h *Header) HasDeleteHorizon() bool { return h.Attributes&deleteHorizonBit != 0 }

// HasProducerID reports whether an idempotent producer wrote the batch.
func (h *Header) HasProducerID() bool { return h.ProducerID > NoProducerID }

// LastSequence returns the sequence number of the last record, or NoSequence. Sequence numbers wrap
// from math.MaxInt32 to 0.
func (h *Header) LastSequence() int32 {
	if h.BaseSequence < 0 {
		return NoSequence
	}
	return int32((int64(h.BaseSequence) + int64(h.LastOffsetDelta)) & math.MaxInt32)
}

// ParseHeader parses the header of the first batch in b. It checks that b contains the whole batch
// and that the counts are plausible, but does not verify the CRC. It does not retain b. The error
// is a *CorruptError, *MagicError or *CodecError.
func ParseHeader(b []byte) (Header, error) {
	if len(b) < HeaderSize {
		return Header{}, &CorruptError{Record: NoRecord,
			Reason: fmt.Sprintf("%d bytes, but a header needs %d", len(b), HeaderSize)}
	}
	h := readHeader((*[HeaderSize]byte)(b))
	if h.Magic != Magic {
		// Check the magic first, because the length has a different meaning before format 2.
		return Header{}, &MagicError{Magic: h.Magic}
	}
	if h.BatchLength < HeaderSize-prefixSize || int(h.BatchLength) > len(b)-prefixSize { // Size could overflow
		return Header{}, h.corrupt("invalid batch length %d: the minimum is %d, and %d bytes are available",
			h.BatchLength, HeaderSize-prefixSize, len(b)-prefixSize)
	}
	if !h.Codec().Valid() {
		return Header{}, &CodecError{Codec: h.Codec()}
	}
	if h.LastOffsetDelta < 0 {
		return Header{}, h.corrupt("last offset delta %d is negative", h.LastOffsetDelta)
	}
	if h.NumRecords < 0 || int64(h.NumRecords) > int64(h.LastOffsetDelta)+1 {
		return Header{}, h.corrupt("%d records in %d offsets", h.NumRecords, int64(h.LastOffsetDelta)+1)
	}
	if h.Codec() == None && int64(h.NumRecords)*minRecordSize > int64(h.Size()-HeaderSize) {
		return Header{}, h.corrupt("%d records in %d bytes", h.NumRecords, h.Size()-HeaderSize)
	}
	return h, nil
}

// Verify is like ParseHeader, but requires b to be exactly one batch, and verifies its CRC-32C. It
// does not inspect the records. It returns the same errors as ParseHeader.
func Verify(b []byte) (Header, error) {
	h, err := ParseHeader(b)
	if err != nil {
		return Header{}, err
	}
	if h.Size() != len(b) {
		return Header{}, h.corrupt("%d trailing bytes after the batch", len(b)-h.Size())
	}
	if got := checksum(b); got != h.CRC {
		return Header{}, h.corrupt("CRC-32C mismatch: computed %08x, header has %08x", got, h.CRC)
	}
	return h, nil
}

// Next splits b after its first batch, without checking the CRC or the records. Both slices alias
// b, and rest is empty after the last batch. If b does not start with a complete batch, Next
// returns ParseHeader's error and leaves b unsplit.
func Next(b []byte) (batch, rest []byte, err error) {
	h, err := ParseHeader(b)
	if err != nil {
		return nil, b, err
	}
	n := h.Size()
	return b[:n:n], b[n:], nil
}

// SetBaseOffset sets the base offset of batch b, which the CRC does not cover. It does nothing if b
// is shorter than a header.
func SetBaseOffset(b []byte, o base.Offset) {
	if len(b) >= HeaderSize {
		binary.BigEndian.PutUint64(b[posBaseOffset:], uint64(o))
	}
}

// SetLeaderEpoch sets the leader epoch of batch b, which the CRC does not cover. It does nothing if
// b is shorter than a header.
func SetLeaderEpoch(b []byte, e base.LeaderEpoch) {
	if len(b) >= HeaderSize {
		binary.BigEndian.PutUint32(b[posLeaderEpoch:], uint32(e))
	}
}

// SetProducer sets the producer ID, epoch and base sequence of batch b. The CRC covers them, so
// call Reseal afterwards. It does nothing if b is shorter than a header.
func SetProducer(b []byte, id int64, epoch int16, seq int32) {
	if len(b) >= HeaderSize {
		binary.BigEndian.PutUint64(b[posProducerID:], uint64(id))
		binary.BigEndian.PutUint16(b[posProducerEpoch:], uint16(epoch))
		binary.BigEndian.PutUint32(b[posBaseSequence:], uint32(seq))
	}
}

// SetTransactional marks batch b as transactional. The CRC covers the flag, so call Reseal
// afterwards. It does nothing if b is shorter than a header.
func SetTransactional(b []byte) {
	if len(b) >= HeaderSize {
		a := Attributes(binary.BigEndian.Uint16(b[posAttributes:])) | transactionalBit
		binary.BigEndian.PutUint16(b[posAttributes:], uint16(a))
	}
}

// SetLogAppendTime gives all records of batch b the timestamp ms, in Unix milliseconds. As in
// Kafka, it sets the timestamp type and MaxTimestamp, and does not modify the records. The CRC
// covers both fields, so call Reseal afterwards. It does nothing if b is shorter than a header.
func SetLogAppendTime(b []byte, ms int64) {
	if len(b) >= HeaderSize {
		a := Attributes(binary.BigEndian.Uint16(b[posAttributes:])) | logAppendTimeBit
		binary.BigEndian.PutUint16(b[posAttributes:], uint16(a))
		binary.BigEndian.PutUint64(b[posMaxTimestamp:], uint64(ms))
	}
}

// Reseal recomputes the CRC of b, which must be exactly one batch. It does nothing if b is shorter
// than a header.
func Reseal(b []byte) {
	if len(b) >= HeaderSize {
		binary.BigEndian.PutUint32(b[posCRC:], checksum(b))
	}
}

func checksum(b []byte) uint32 { return crc32.Checksum(b[posAttributes:], castagnoli) }

func readHeader(b *[HeaderSize]byte) Header {
	be := binary.BigEndian
	return Header{
		BaseOffset:      base.Offset(be.Uint64(b[posBaseOffset:])),
		BatchLength:     int32(be.Uint32(b[posBatchLength:])),
		LeaderEpoch:     base.LeaderEpoch(be.Uint32(b[posLeaderEpoch:])),
		Magic:           int8(b[posMagic]),
		CRC:             be.Uint32(b[posCRC:]),
		Attributes:      Attributes(be.Uint16(b[posAttributes:])),
		LastOffsetDelta: int32(be.Uint32(b[posLastOffsetDelta:])),
		BaseTimestamp:   int64(be.Uint64(b[posBaseTimestamp:])),
		MaxTimestamp:    int64(be.Uint64(b[posMaxTimestamp:])),
		ProducerID:      int64(be.Uint64(b[posProducerID:])),
		ProducerEpoch:   int16(be.Uint16(b[posProducerEpoch:])),
		BaseSequence:    int32(be.Uint32(b[posBaseSequence:])),
		NumRecords:      int32(be.Uint32(b[posNumRecords:])),
	}
}

// seal writes h to the start of b, which is exactly one batch, and fills in the length and CRC.
func (h *Header) seal(b []byte) {
	be := binary.BigEndian
	h.BatchLength = int32(len(b) - prefixSize)
	h.Magic = Magic
	be.PutUint64(b[posBaseOffset:], uint64(h.BaseOffset))
	be.PutUint32(b[posBatchLength:], uint32(h.BatchLength))
	be.PutUint32(b[posLeaderEpoch:], uint32(h.LeaderEpoch))
	b[posMagic] = byte(h.Magic)
	be.PutUint16(b[posAttributes:], uint16(h.Attributes))
	be.PutUint32(b[posLastOffsetDelta:], uint32(h.LastOffsetDelta))
	be.PutUint64(b[posBaseTimestamp:], uint64(h.BaseTimestamp))
	be.PutUint64(b[posMaxTimestamp:], uint64(h.MaxTimestamp))
	be.PutUint64(b[posProducerID:], uint64(h.ProducerID))
	be.PutUint16(b[posProducerEpoch:], uint16(h.ProducerEpoch))
	be.PutUint32(b[posBaseSequence:], uint32(h.BaseSequence))
	be.PutUint32(b[posNumRecords:], uint32(h.NumRecords))
	h.CRC = checksum(b)
	be.PutUint32(b[posCRC:], h.CRC)
}

func (h *Header) corrupt(format string, args ...any) error {
	return &CorruptError{BaseOffset: h.BaseOffset, Record: NoRecord, Reason: fmt.Sprintf(format, args...)}
}

// BuildEmpty returns a batch without records, as compaction leaves one, that covers the offsets from h.BaseOffset to
// h.LastOffset. It takes the leader epoch, the maximum timestamp and the producer from h.
func BuildEmpty(h *Header, transactional bool) []byte {
	b := make([]byte, HeaderSize)
	binary.BigEndian.PutUint32(b[posBatchLength:], HeaderSize-prefixSize)
	b[posMagic] = Magic
	binary.BigEndian.PutUint32(b[posLastOffsetDelta:], uint32(h.LastOffsetDelta))
	binary.BigEndian.PutUint64(b[posBaseTimestamp:], uint64(h.MaxTimestamp))
	binary.BigEndian.PutUint64(b[posMaxTimestamp:], uint64(h.MaxTimestamp))
	SetBaseOffset(b, h.BaseOffset)
	SetLeaderEpoch(b, h.LeaderEpoch)
	SetProducer(b, h.ProducerID, h.ProducerEpoch, h.BaseSequence)
	if transactional {
		SetTransactional(b)
	}
	Reseal(b)
	return b
}
