package queue

import (
	"encoding/binary"
	"fmt"

	"github.com/leatlog/leat/internal/base/binfmt"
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

// decoder reads a value, all of whose numbers are signed varints.
type decoder struct{ binfmt.Decoder }

func newDecoder(value []byte) decoder {
	d := decoder{binfmt.NewDecoder(value)}
	d.Require(d.Uint8() == version)
	return d
}

// number reads a number that must not be negative.
func (d *decoder) number() int64 {
	n := d.Varint()
	d.Require(n >= 0)
	return max(n, 0)
}

// bytes reads the result of appendBytes, and returns a slice of the value.
func (d *decoder) bytes() []byte {
	n := d.Varint()
	if n == -1 {
		return nil
	}
	return d.Take(int(n))
}

// end returns an error unless the whole value was read without a failure.
func (d *decoder) end(what string) error {
	if !d.Done() {
		return corrupt(what)
	}
	return nil
}
