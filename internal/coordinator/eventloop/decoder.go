package eventloop

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
)

var errMalformed = errors.New("a field is truncated or has an invalid length")

// Decoder reads Kafka's primitive types from untrusted input. After the first error, which End
// returns, all reads return zero values. It never allocates more than the length of the input.
//
// It does not expose its kbin.Reader, whose byte slices alias the input and whose array lengths
// allow one element for each byte.
type Decoder struct {
	in  kbin.Reader
	err error
}

// NewDecoder returns a Decoder that reads from b. Decoded values do not alias b.
func NewDecoder(b []byte) *Decoder { return &Decoder{in: kbin.Reader{Src: b}} }

// Fail sets the Decoder's error, unless it already has one.
func (d *Decoder) Fail(format string, args ...any) {
	if d.Err() == nil {
		d.err, d.in.Src = fmt.Errorf(format, args...), nil
	}
}

// Err returns the first error.
func (d *Decoder) Err() error {
	if d.err == nil && !d.in.Ok() {
		return errMalformed
	}
	return d.err
}

// End returns the first error, or an error if input remains.
func (d *Decoder) End() error {
	if len(d.in.Src) > 0 {
		d.Fail("%d trailing bytes", len(d.in.Src))
	}
	return d.Err()
}

// Skip skips n bytes.
func (d *Decoder) Skip(n int) { d.in.Span(n) }

// Int8 reads one byte.
func (d *Decoder) Int8() int8 { return d.in.Int8() }

// Int16 reads two bytes.
func (d *Decoder) Int16() int16 { return d.in.Int16() }

// Int32 reads four bytes.
func (d *Decoder) Int32() int32 { return d.in.Int32() }

// Int64 reads eight bytes.
func (d *Decoder) Int64() int64 { return d.in.Int64() }

// UUID reads sixteen bytes.
func (d *Decoder) UUID() [16]byte { return d.in.Uuid() }

// Uvarint reads Kafka's unsigned varint: 32 bits in at most five bytes.
func (d *Decoder) Uvarint() int { return int(d.in.Uvarint()) }

// Text reads a string with an int16 length.
func (d *Decoder) Text() string { return d.in.String() }

// NullableText is like Text but decodes null as the empty string.
func (d *Decoder) NullableText() string {
	if d.Null(0xff, 0xff) {
		return ""
	}
	return d.Text()
}

// Compact reads a compact string, prefixed by its length plus one as a varint.
func (d *Decoder) Compact() string { return d.in.CompactString() }

// NullableCompact is like Compact but decodes null as the empty string.
func (d *Decoder) NullableCompact() string { return string(d.in.CompactNullableBytes()) }

// Bytes reads bytes with an int32 length. It returns a copy, or nil if the length is zero.
func (d *Decoder) Bytes() []byte { return append([]byte(nil), d.in.Span(int(d.Int32()))...) }

// CompactBytes is like Bytes for a length plus one as a varint.
func (d *Decoder) CompactBytes() []byte { return append([]byte(nil), d.in.Span(d.Uvarint()-1)...) }

// Count reads the length of a compact array. It fails for null, and if the remaining input cannot hold that
// many elements, given a minimum element size of least bytes.
func (d *Decoder) Count(least int) int { return d.bounded(d.Uvarint()-1, least) }

// Count32 is like Count for an array with an int32 length.
func (d *Decoder) Count32(least int) int { return d.bounded(int(d.Int32()), least) }

func (d *Decoder) bounded(n, least int) int {
	if n < 0 || n > len(d.in.Src)/least {
		d.Fail("array of %d elements in %d bytes", n, len(d.in.Src))
		return 0
	}
	return n
}

// Null skips the given encoding of null if it comes next, and reports whether it did.
func (d *Decoder) Null(null ...byte) (found bool) {
	d.in.Src, found = bytes.CutPrefix(d.in.Src, null)
	return found
}

// Tags reads tagged fields and calls known, if not nil, for each. Fields that known does not read
// are skipped.
func (d *Decoder) Tags(known func(tag int, field *Decoder)) {
	last := -1
	for range d.bounded(d.Uvarint(), 2) {
		tag := d.Uvarint()
		field := NewDecoder(d.in.Span(d.Uvarint()))
		if d.Err() != nil {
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
		known(tag, field)
		if err := field.Err(); err != nil {
			d.Fail("tag %d: %w", tag, err)
		}
	}
}
