package eventloop

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Decoder reads Kafka's primitive types from untrusted input. After the first error, which End
// returns, all reads return zero values. It never allocates more than the length of the input.
type Decoder struct {
	in  []byte
	err error
}

// NewDecoder returns a Decoder that reads from b. Decoded values do not alias b.
func NewDecoder(b []byte) *Decoder { return &Decoder{in: b} }

// Fail sets the Decoder's error, unless it already has one.
func (d *Decoder) Fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, args...)
		d.in = nil
	}
}

// Err returns the first error.
func (d *Decoder) Err() error { return d.err }

// End returns the first error, or an error if input remains.
func (d *Decoder) End() error {
	if d.err == nil && len(d.in) > 0 {
		d.Fail("%d trailing bytes", len(d.in))
	}
	return d.err
}

func (d *Decoder) take(n int, what string) []byte {
	if n < 0 || n > len(d.in) {
		d.Fail("%s needs %d bytes, %d remain", what, n, len(d.in))
		return nil
	}
	b := d.in[:n]
	d.in = d.in[n:]
	return b
}

// Skip skips n bytes. what names them in the error if the input is too short.
func (d *Decoder) Skip(n int, what string) { d.take(n, what) }

// Int8 reads one byte.
func (d *Decoder) Int8() int8 {
	if b := d.take(1, "int8"); b != nil {
		return int8(b[0])
	}
	return 0
}

// Int16 reads two bytes.
func (d *Decoder) Int16() int16 {
	if b := d.take(2, "int16"); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

// Int32 reads four bytes.
func (d *Decoder) Int32() int32 {
	if b := d.take(4, "int32"); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

// Int64 reads eight bytes.
func (d *Decoder) Int64() int64 {
	if b := d.take(8, "int64"); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// UUID reads sixteen bytes.
func (d *Decoder) UUID() (id [16]byte) {
	copy(id[:], d.take(16, "uuid"))
	return id
}

// Uvarint reads Kafka's unsigned varint: 32 bits in at most five bytes.
func (d *Decoder) Uvarint() int {
	v, n := binary.Uvarint(d.in[:min(len(d.in), 5)])
	if n <= 0 || v > math.MaxUint32 {
		d.Fail("varint is truncated or exceeds 32 bits")
		return 0
	}
	d.in = d.in[n:]
	return int(v)
}

// Text reads a string with an int16 length.
func (d *Decoder) Text() string { return string(d.take(int(d.Int16()), "string")) }

// NullableText is like Text but decodes null as the empty string.
func (d *Decoder) NullableText() string {
	n := d.Int16()
	if n == -1 {
		return ""
	}
	return string(d.take(int(n), "string"))
}

// Compact reads a compact string, prefixed by its length plus one as a varint.
func (d *Decoder) Compact() string {
	n := d.Uvarint()
	if n == 0 {
		d.Fail("unexpected null string")
		return ""
	}
	return string(d.take(n-1, "string"))
}

// NullableCompact is like Compact but decodes null as the empty string.
func (d *Decoder) NullableCompact() string {
	n := d.Uvarint()
	if n == 0 {
		return ""
	}
	return string(d.take(n-1, "string"))
}

// Bytes reads bytes with an int32 length. It returns a copy, or nil if the length is zero.
func (d *Decoder) Bytes() []byte {
	return append([]byte(nil), d.take(int(d.Int32()), "bytes")...)
}

// CompactBytes reads bytes prefixed by their length plus one as a varint. It returns a copy, or nil
// if the length is zero.
func (d *Decoder) CompactBytes() []byte {
	n := d.Uvarint()
	if n == 0 {
		d.Fail("unexpected null bytes")
		return nil
	}
	return append([]byte(nil), d.take(n-1, "bytes")...)
}

// Count32 is like Count for an array with an int32 length.
func (d *Decoder) Count32(least int) int {
	n := int(d.Int32())
	if n < 0 || n > len(d.in)/least {
		d.Fail("array of %d elements in %d bytes", n, len(d.in))
		return 0
	}
	return n
}

// Count reads the length of a compact array. It fails if the remaining input cannot hold that many
// elements, given a minimum element size of least bytes.
func (d *Decoder) Count(least int) int {
	n := d.Uvarint()
	if n == 0 {
		d.Fail("unexpected null array")
		return 0
	}
	if n--; n > len(d.in)/least {
		d.Fail("array of %d elements in %d bytes", n, len(d.in))
		return 0
	}
	return n
}

// Null skips the given encoding of null if it comes next, and reports whether it did.
func (d *Decoder) Null(null ...byte) bool {
	if len(d.in) < len(null) || string(d.in[:len(null)]) != string(null) {
		return false
	}
	d.in = d.in[len(null):]
	return true
}

// Tags reads tagged fields and calls known, if not nil, for each. Fields that known does not read
// are skipped.
func (d *Decoder) Tags(known func(tag int, field *Decoder)) {
	n := d.Uvarint()
	if n > len(d.in)/2 {
		d.Fail("%d tagged fields in %d bytes", n, len(d.in))
		return
	}
	last := -1
	for range n {
		tag := d.Uvarint()
		field := Decoder{in: d.take(d.Uvarint(), "tagged field")}
		if d.err != nil {
			return
		}
		if tag <= last {
			d.Fail("tag %d after tag %d", tag, last)
			return
		}
		last = tag
		if known == nil {
			continue
		}
		known(tag, &field)
		if field.err != nil {
			d.Fail("tag %d: %w", tag, field.err)
		}
	}
}
