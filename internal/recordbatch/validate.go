package recordbatch

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// Limits holds the per-topic rules for Validate. The zero value applies only the rules that all
// topics share.
type Limits struct {
	// MaxBatchBytes limits the size of a batch as sent, including its header (max.message.bytes).
	// Zero means no limit.
	MaxBatchBytes int
	// MaxDecompressedBytes limits the decompressed size. Zero selects DefaultMaxDecompressedBytes.
	// If Decompressor is set, its limit applies instead.
	MaxDecompressedBytes int
	// Decompressor decompresses batches. If it is nil, Validate creates one.
	Decompressor *Decompressor
	// RequireKeys rejects records without a key, as a compacted topic does
	// (cleanup.policy=compact).
	RequireKeys bool
	// RejectExpiry rejects records with an ExpiresHeader, which a table without a TTL would ignore.
	RejectExpiry bool
	// KeyShape, unless nil, rejects other keys than those of a table. It exempts tombstones and records with an
	// OriginHeader, so that rows from before the shape can be deleted and mirrored.
	KeyShape *keyshape.Shape
	// Placement rejects keys that belong in another partition of a table.
	Placement Placement
	// Rows reports whether the partition has a row for a misplaced key, stored by an earlier version.
	// A tombstone for such a row is accepted. Nil means that there are no such rows. It is not a
	// func, because kafka.Rules contains Limits and must stay comparable.
	Rows interface {
		HasRow(key []byte) (bool, error)
	}
	// LogAppendTime means that the log sets the timestamps (message.timestamp.type), so the
	// producer's timestamps are ignored.
	LogAppendTime bool
	// MinTimestamp and MaxTimestamp are inclusive bounds, in Unix milliseconds, on every timestamp
	// other than -1 (message.timestamp.before.max.ms, message.timestamp.after.max.ms). Zero means
	// no bound.
	MinTimestamp, MaxTimestamp int64
	// RefusedMax limits the number of rejected records that an error lists (KIP-467). The first is
	// always listed.
	RefusedMax int
}

// ExpiresHeader is the key of the header that sets a row's deadline.
const ExpiresHeader = "leat-expires-at"

// OriginHeader is the key of the header that a mirror adds to each copy.
const OriginHeader = "leat-origin"

// Validate checks a batch from a producer. b must be exactly one intact batch (see Verify) that
// satisfies l and Kafka's rules for producers. Validate decompresses the batch and checks every
// record and header. An accepted batch can be stored once its base offset and leader epoch are set.
// b is not retained.
//
// Like Kafka, if the batch is otherwise valid, Validate corrects a MaxTimestamp that is not the
// largest record timestamp, and updates the CRC, because the time index relies on that field. It
// modifies nothing else in b.
//
// The error comes from Verify or Decompressor.Decompress, or is a *TooLargeError,
// *InvalidRecordError or *RefusedError.
func Validate(b []byte, l Limits) (Header, error) {
	h, err := ParseHeader(b)
	if err != nil {
		return Header{}, err
	}
	if l.MaxBatchBytes > 0 && h.Size() > l.MaxBatchBytes {
		return Header{}, &TooLargeError{Size: h.Size(), Limit: l.MaxBatchBytes}
	}
	h, err = Verify(b)
	if err != nil {
		return Header{}, err
	}
	if rule := producerRule(&h, &l); rule != "" {
		return Header{}, &InvalidRecordError{Record: NoRecord, Rule: rule}
	}
	d := l.Decompressor
	if d == nil && h.Codec() != None {
		d = NewDecompressor(l.MaxDecompressedBytes)
	}
	maxTS, err := validateRecords(b, d, &l)
	if err != nil {
		return Header{}, err
	}
	if !l.LogAppendTime && maxTS != h.MaxTimestamp {
		h.MaxTimestamp = maxTS
		binary.BigEndian.PutUint64(b[posMaxTimestamp:], uint64(maxTS))
		Reseal(b)
		h.CRC = binary.BigEndian.Uint32(b[posCRC:])
	}
	return h, nil
}

// producerRule returns the rule that the header of a producer's batch violates, or "".
func producerRule(h *Header, l *Limits) string {
	switch {
	case h.IsControl():
		return "producers must not send control batches"
	case h.HasDeleteHorizon():
		return "producers must not set a delete horizon"
	case h.TimestampType() == LogAppendTime && !l.LogAppendTime:
		return "producers must not set timestamp type LogAppendTime"
	case h.BaseOffset != 0:
		return fmt.Sprintf("base offset is %d, but producers must send 0", h.BaseOffset)
	case h.NumRecords == 0:
		return "no records"
	case h.LastOffsetDelta != h.NumRecords-1:
		return fmt.Sprintf("last offset delta %d with %d records", h.LastOffsetDelta, h.NumRecords)
	case h.ProducerID < NoProducerID:
		return fmt.Sprintf("producer id %d is below -1", h.ProducerID)
	case h.HasProducerID() && h.ProducerEpoch < 0:
		return fmt.Sprintf("producer epoch %d of producer id %d is negative", h.ProducerEpoch, h.ProducerID)
	case h.HasProducerID() && h.BaseSequence < 0:
		return fmt.Sprintf("base sequence %d of producer id %d is negative", h.BaseSequence, h.ProducerID)
	case h.IsTransactional() && !h.HasProducerID():
		return "transactional without a producer id"
	}
	return ""
}

// validateRecords decodes all records and returns the largest timestamp.
func validateRecords(b []byte, d *Decompressor, l *Limits) (int64, error) {
	var it Iterator
	if err := it.Reset(b, d); err != nil {
		return 0, err
	}
	// Do not store data that we can decompress but Kafka's clients cannot.
	switch packed := b[HeaderSize:]; it.hdr.Codec() {
	case Snappy:
		if !allSnappyOnly(packed) {
			return 0, it.hdr.corrupt("snappy data uses S2 extensions")
		}
	case LZ4:
		if !isKafkaLZ4(packed) {
			return 0, it.hdr.corrupt("lz4 data is not one frame of independent blocks")
		}
	}
	lo, hi := int64(math.MinInt64), int64(math.MaxInt64)
	if l.MinTimestamp != 0 {
		lo = l.MinTimestamp
	}
	if l.MaxTimestamp != 0 {
		hi = l.MaxTimestamp
	}
	plain, maxTS := 0, int64(math.MinInt64)
	if l.Placement.Partitions <= 1 && l.KeyShape == nil {
		plain, maxTS = it.skipPlain(lo, hi, l.RequireKeys)
	}
	var rejected *RefusedError
	headers := 0
	for i := plain; it.Next(); i++ {
		r := it.Record()
		if r.Offset != base.Offset(i) {
			return 0, &InvalidRecordError{Record: i, Rule: fmt.Sprintf("offset delta %d, must be %d", r.Offset, i)}
		}
		// Every reader decodes the headers, so they count against the limit on decompression too.
		headers += r.NumHeaders
		if it.hdr.Codec() != None && headers > d.MaxBytes()/DecodedHeaderBytes {
			return 0, &DecompressedTooLargeError{Codec: it.hdr.Codec(), Limit: d.MaxBytes()}
		}
		if r.NumHeaders > 0 && !r.checkHeaders() {
			return 0, &CorruptError{Record: i, Reason: "malformed record headers"}
		}
		noKey := l.RequireKeys && r.Key == nil
		badTime := !l.LogAppendTime && r.Timestamp != noTimestamp && (r.Timestamp < lo || r.Timestamp > hi)
		badExpiry := l.RejectExpiry && r.HasHeader(ExpiresHeader)
		misplaced := !l.Placement.Holds(r.Key)
		if misplaced && r.Value == nil && l.Rows != nil && rejected == nil {
			exists, err := l.Rows.HasRow(r.Key)
			if err != nil {
				return 0, err
			}
			misplaced = !exists
		}
		var badKey error
		if l.KeyShape != nil && r.Value != nil && !r.HasHeader(OriginHeader) {
			badKey = l.KeyShape.Check(r.Key)
		}
		switch {
		case !noKey && !badTime && !badExpiry && !misplaced && badKey == nil:
		case rejected != nil && len(rejected.Records) >= l.RefusedMax:
			rejected.Total++
		case noKey:
			err := &InvalidRecordError{Record: i, Rule: "Compacted topic cannot accept message without key."}
			rejected = rejected.add(i, err, err.Rule)
		case badExpiry:
			err := &InvalidRecordError{Record: i, Rule: "header " + ExpiresHeader + " needs a table with a TTL: set leat.row.ttl.ms, to -1 if only such rows should expire"}
			rejected = rejected.add(i, err, err.Rule)
		case badKey != nil:
			err := &InvalidRecordError{Record: i, Rule: badKey.Error()}
			rejected = rejected.add(i, err, err.Rule)
		case misplaced:
			err := &InvalidRecordError{Record: i, Rule: l.Placement.Violation(r.Key)}
			rejected = rejected.add(i, err, err.Rule)
		default:
			err := &TimestampError{Record: i, Timestamp: r.Timestamp, Min: lo, Max: hi}
			rejected = rejected.add(i, err, err.rule())
		}
		maxTS = max(maxTS, r.Timestamp)
	}
	if err := it.Err(); err != nil {
		return 0, err
	}
	if rejected != nil {
		return 0, rejected
	}
	return maxTS, nil
}

// HasHeader reports whether the record has a header with the key.
func (r *Record) HasHeader(key string) bool {
	for k := range r.AllHeaders() {
		if string(k) == key {
			return true
		}
	}
	return false
}
