package eventloop

import (
	"encoding/binary"
	"math"
)

// MaxTextBytes is the maximum length of a string in Kafka's formats.
const MaxTextBytes = math.MaxInt16

// Encoder appends Kafka's primitive types. Integers are big-endian.
type Encoder []byte

// Int8 appends one byte.
func (e *Encoder) Int8(v int8) { *e = append(*e, byte(v)) }

// Int16 appends two bytes.
func (e *Encoder) Int16(v int16) { *e = binary.BigEndian.AppendUint16(*e, uint16(v)) }

// Int32 appends four bytes.
func (e *Encoder) Int32(v int32) { *e = binary.BigEndian.AppendUint32(*e, uint32(v)) }

// Int64 appends eight bytes.
func (e *Encoder) Int64(v int64) { *e = binary.BigEndian.AppendUint64(*e, uint64(v)) }

// Uvarint appends an unsigned varint.
func (e *Encoder) Uvarint(v int) { *e = binary.AppendUvarint(*e, uint64(v)) }

// UUID appends sixteen bytes.
func (e *Encoder) UUID(v [16]byte) { *e = append(*e, v[:]...) }

// Text appends a string with an int16 length.
func (e *Encoder) Text(v string) {
	e.Int16(int16(len(v)))
	*e = append(*e, v...)
}

// NullableText is like Text but encodes the empty string as null.
func (e *Encoder) NullableText(v string) {
	if v == "" {
		e.Int16(-1)
		return
	}
	e.Text(v)
}

// Compact appends a compact string, prefixed by its length plus one as a varint.
func (e *Encoder) Compact(v string) {
	e.Uvarint(len(v) + 1)
	*e = append(*e, v...)
}

// NullableCompact is like Compact but encodes the empty string as null.
func (e *Encoder) NullableCompact(v string) {
	if v == "" {
		e.Uvarint(0)
		return
	}
	e.Compact(v)
}

// Bytes appends bytes with an int32 length.
func (e *Encoder) Bytes(v []byte) {
	e.Int32(int32(len(v)))
	*e = append(*e, v...)
}

// Tag16 appends a tagged field that holds an int16.
func (e *Encoder) Tag16(tag int, v int16) {
	e.Uvarint(tag)
	e.Uvarint(2)
	e.Int16(v)
}

// Tag64 appends a tagged field that holds an int64.
func (e *Encoder) Tag64(tag int, v int64) {
	e.Uvarint(tag)
	e.Uvarint(8)
	e.Int64(v)
}
