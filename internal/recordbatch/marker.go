package recordbatch

import (
	"encoding/binary"
	"fmt"
)

// Marker ends a producer's transaction in a partition (KIP-98). It is the only record of a control
// batch, whose header identifies the producer.
type Marker struct {
	Commit bool // false means abort
	// CoordinatorEpoch is the epoch of the transaction coordinator that decided the outcome. It
	// fences coordinators with a lower epoch.
	CoordinatorEpoch int32
}

// Kafka's encoding of a marker record:
//
//	key:   | version i16 | type i16, 0 abort, 1 commit |
//	value: | version i16 | coordinator epoch i32 |
const (
	markerKeySize   = 4
	markerValueSize = 6

	markerVersion = 0
	markerAbort   = 0
	markerCommit  = 1
)

// BuildMarker returns the control batch for a marker, as Kafka encodes it. now is its timestamp, in
// Unix milliseconds.
func BuildMarker(m Marker, producerID int64, epoch int16, now int64) []byte {
	kind := uint16(markerAbort)
	if m.Commit {
		kind = markerCommit
	}
	var record [markerKeySize + markerValueSize]byte
	key, value := record[:markerKeySize], record[markerKeySize:]
	binary.BigEndian.PutUint16(key[2:], kind)
	binary.BigEndian.PutUint32(value[2:], uint32(m.CoordinatorEpoch))
	var b Builder
	if err := b.Append(now, key, value, nil); err != nil {
		panic(err) // unreachable: ten bytes cannot be too large
	}
	out, err := b.Finish(FinishOptions{ProducerID: producerID, ProducerEpoch: epoch, BaseSequence: NoSequence,
		Transactional: true, Control: true})
	if err != nil {
		panic(err) // unreachable: the batch has a record and no codec
	}
	return out
}

// ParseMarker parses the marker in a control batch, which must be exactly one batch. It does not
// check the CRC. Like Kafka, it reads later marker versions as the current version.
//
// The error comes from Iterator, or is an *InvalidRecordError if the batch holds no marker, for
// example because compaction has emptied it.
func ParseMarker(batch []byte) (Marker, error) {
	var it Iterator
	if err := it.Reset(batch, nil); err != nil {
		return Marker{}, err
	}
	h := it.Header()
	if !h.IsControl() || !h.IsTransactional() || !h.HasProducerID() || h.ProducerEpoch < 0 {
		return Marker{}, &InvalidRecordError{Record: NoRecord, Rule: "not a transactional control batch"}
	}
	if !it.Next() {
		if err := it.Err(); err != nil {
			return Marker{}, err
		}
		return Marker{}, &InvalidRecordError{Record: NoRecord, Rule: "control batch has no marker"}
	}
	r := it.Record()
	if len(r.Key) < markerKeySize || len(r.Value) < markerValueSize {
		return Marker{}, &InvalidRecordError{Rule: fmt.Sprintf("marker has a key of %d bytes and a value of %d, but needs at least %d and %d",
			len(r.Key), len(r.Value), markerKeySize, markerValueSize)}
	}
	version, kind := int16(binary.BigEndian.Uint16(r.Key)), int16(binary.BigEndian.Uint16(r.Key[2:]))
	if version < markerVersion || (kind != markerAbort && kind != markerCommit) || int16(binary.BigEndian.Uint16(r.Value)) < markerVersion {
		return Marker{}, &InvalidRecordError{Rule: fmt.Sprintf("control record of type %d is not an abort or commit marker, or has a negative version", kind)}
	}
	return Marker{Commit: kind == markerCommit, CoordinatorEpoch: int32(binary.BigEndian.Uint32(r.Value[2:]))}, nil
}
