package queue

import (
	"encoding/binary"
	"fmt"
)

const version = 1

func corrupt(what string) error { return fmt.Errorf("%w: malformed or missing %s", ErrCorrupt, what) }

func newValue(numbers ...int64) []byte { return appendNumbers([]byte{version}, numbers...) }

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// appendBytes preserves the difference between nil and empty.
func appendBytes(b, v []byte) []byte {
	if v == nil {
		return appendNumbers(b, -1)
	}
	return append(appendNumbers(b, int64(len(v))), v...)
}

func boolNumber(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// decoder reads a value. After a failure it returns zero values.
type decoder struct {
	b   []byte
	bad bool
}

func newDecoder(value []byte) decoder {
	if len(value) == 0 || value[0] != version {
		return decoder{bad: true}
	}
	return decoder{b: value[1:]}
}

func (d *decoder) fail() { d.b, d.bad = nil, true }

func (d *decoder) more() bool { return len(d.b) > 0 }

func (d *decoder) signed() int64 {
	n, size := binary.Varint(d.b)
	if size <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[size:]
	return n
}

// number reads a number that must not be negative.
func (d *decoder) number() int64 {
	n := d.signed()
	if n < 0 {
		d.fail()
		return 0
	}
	return n
}

// bytes returns a slice of the value.
func (d *decoder) bytes() []byte {
	n := d.signed()
	if n < -1 || n > int64(len(d.b)) {
		d.fail()
	}
	if d.bad || n == -1 {
		return nil
	}
	v := d.b[:n:n]
	d.b = d.b[n:]
	return v
}

// end returns an error unless the whole value was read without a failure.
func (d *decoder) end(what string) error {
	if d.bad || d.more() {
		return corrupt(what)
	}
	return nil
}
