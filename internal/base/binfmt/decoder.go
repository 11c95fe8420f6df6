package binfmt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
)

// Decoder reads fields from the front of a buffer. After a failure, no input remains and every read
// returns zero. The slices that it returns alias the input.
type Decoder struct {
	rest   []byte
	reason string // of the first failure
	class  error  // see Wrapping
}

// NewDecoder returns a Decoder that reads b.
func NewDecoder(b []byte) Decoder { return Decoder{rest: b} }

// Wrapping returns a Decoder whose errors wrap class.
func (d Decoder) Wrapping(class error) Decoder {
	d.class = class
	return d
}

// Fail rejects the input, unless it is rejected already. reason must not be empty.
func (d *Decoder) Fail(reason string) {
	if d.reason == "" {
		d.reason = reason
	}
	d.rest = nil
}

// Require rejects the input unless ok is true.
func (d *Decoder) Require(ok bool) {
	if !ok {
		d.Fail("invalid field")
	}
}

// Failed reports whether the input was rejected.
func (d *Decoder) Failed() bool { return d.reason != "" }

// Done reports whether the whole input was read without a failure.
func (d *Decoder) Done() bool { return d.reason == "" && len(d.rest) == 0 }

// Err returns the first failure, or nil.
func (d *Decoder) Err() error {
	switch {
	case d.reason == "":
		return nil
	case d.class == nil:
		return errors.New(d.reason)
	}
	return fmt.Errorf("%w: %s", d.class, d.reason)
}

// Finish is Err for a caller that has read the last field: remaining input is an error.
func (d *Decoder) Finish() error {
	if len(d.rest) > 0 {
		d.Fail("trailing bytes")
	}
	return d.Err()
}

// Len returns the number of bytes that remain.
func (d *Decoder) Len() int { return len(d.rest) }

// Rest reads all remaining bytes.
func (d *Decoder) Rest() []byte {
	b := d.rest
	d.rest = nil
	return b
}

// Take reads n bytes.
func (d *Decoder) Take(n int) []byte {
	if n < 0 || n > len(d.rest) {
		d.Fail("truncated field")
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// Uint8 reads one byte.
func (d *Decoder) Uint8() uint8 {
	if b := d.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Uint16 reads a two-byte integer.
func (d *Decoder) Uint16() uint16 {
	if b := d.Take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// Uint32 reads a four-byte integer.
func (d *Decoder) Uint32() uint32 {
	if b := d.Take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// Uint64 reads an eight-byte integer.
func (d *Decoder) Uint64() uint64 {
	if b := d.Take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// Uvarint reads a uvarint.
func (d *Decoder) Uvarint() uint64 { return d.UvarintUpTo(math.MaxUint64) }

// UvarintUpTo reads a uvarint that must not exceed limit.
func (d *Decoder) UvarintUpTo(limit uint64) uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 || v > limit {
		d.Fail("truncated or overlong varint")
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// ShortestUvarint reads a uvarint that must have its shortest encoding, for a format in which equal
// values have equal bytes.
func (d *Decoder) ShortestUvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 || n > 1 && d.rest[n-1] == 0 {
		d.Fail("invalid varint")
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// Varint reads a signed varint.
func (d *Decoder) Varint() int64 {
	v := d.Uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// Offset reads a uvarint that must fit in a base.Offset.
func (d *Decoder) Offset() base.Offset { return base.Offset(d.UvarintUpTo(math.MaxInt64)) }

// Bytes reads a byte string.
func (d *Decoder) Bytes() []byte { return d.Take(int(min(d.Uvarint(), math.MaxInt))) }

// Text reads a byte string of at most limit bytes, and returns a copy.
func (d *Decoder) Text(limit int) string {
	b := d.Bytes()
	if len(b) > limit {
		d.Fail("string too long")
		return ""
	}
	return string(b)
}

// Count reads a uvarint number of items. It must not exceed limit, and the remaining input must have
// at least itemBytes for each item.
func (d *Decoder) Count(itemBytes, limit int) int {
	n := d.Uvarint()
	if n > uint64(limit) || n > uint64(len(d.rest)/itemBytes) {
		d.Fail("count exceeds its limit or the input size")
		return 0
	}
	return int(n)
}
