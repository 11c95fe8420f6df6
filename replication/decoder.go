package replication

import (
	"encoding/binary"
	"fmt"
)

// decoder reads fields from the front of a buffer. The first missing field sets err, and later
// reads return zero values.
type decoder struct {
	buf []byte
	err error
}

func (d *decoder) fail(what string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrBadFrame, what)
		d.buf = nil
	}
}

func (d *decoder) uint8() uint8 {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) uint16() uint16 {
	if b := d.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (d *decoder) uint32() uint32 {
	if b := d.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (d *decoder) uint64() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.buf)
	if n <= 0 {
		d.fail("truncated or overlong varint")
		return 0
	}
	d.buf = d.buf[n:]
	return v
}

// take returns the next n bytes, which alias the input.
func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.buf) {
		d.fail("truncated field")
		return nil
	}
	b := d.buf[:n:n]
	d.buf = d.buf[n:]
	return b
}

// bytes reads a byte slice with a uvarint length prefix. The result aliases the input.
func (d *decoder) bytes() []byte {
	n := d.uvarint()
	if n > uint64(len(d.buf)) {
		d.fail("truncated field")
		return nil
	}
	return d.take(int(n))
}

// string reads a string with a uvarint length prefix.
func (d *decoder) string(limit int) string {
	b := d.bytes()
	if len(b) > limit {
		d.fail("string too long")
		return ""
	}
	return string(b)
}

// count reads a uvarint item count. It fails if the count exceeds limit, or if the remaining input
// has less than itemBytes per item.
func (d *decoder) count(itemBytes, limit int) int {
	n := d.uvarint()
	if n > uint64(limit) || n > uint64(len(d.buf)/itemBytes) {
		d.fail("count exceeds its limit or the input size")
		return 0
	}
	return int(n)
}

// finish returns the decoder's error. Trailing bytes are an error.
func (d *decoder) finish() error {
	if d.err == nil && len(d.buf) != 0 {
		d.fail("trailing bytes")
	}
	return d.err
}

func appendString(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}
