package raftmeta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/base/binfmt"
)

// stringBytesMax is the maximum length of a string in the metadata, as in the Kafka protocol.
const stringBytesMax = math.MaxInt16

// errMalformed is wrapped by every decoding error.
var errMalformed = errors.New("malformed")

// encoder appends fixed-size fields, uvarints, and length-prefixed strings and lists.
type encoder []byte

func (e *encoder) byte(b byte)      { *e = append(*e, b) }
func (e *encoder) uvarint(v uint64) { *e = binary.AppendUvarint(*e, v) }
func (e *encoder) id(v [16]byte)    { *e = append(*e, v[:]...) }

// varint appends a signed integer.
func (e *encoder) varint(v int64) { *e = binary.AppendVarint(*e, v) }

func (e *encoder) bool(v bool) {
	if v {
		e.byte(1)
	} else {
		e.byte(0)
	}
}

func (e *encoder) string(s string) { *e = binfmt.AppendBytes(*e, s) }

// decoder reads the fields of encoder. It accepts one encoding for each value, and allocates at most
// a small multiple of its input, whatever lengths the input declares.
type decoder struct{ binfmt.Decoder }

func newDecoder(b []byte) *decoder { return &decoder{binfmt.NewDecoder(b).Wrapping(errMalformed)} }

func (d *decoder) fail(format string, args ...any) { d.Fail(fmt.Sprintf(format, args...)) }

func (d *decoder) byte() byte {
	if d.Len() == 0 {
		d.Fail("unexpected end of input")
	}
	return d.Uint8()
}

func (d *decoder) bool() bool {
	b := d.byte()
	if b > 1 {
		d.fail("invalid boolean %d", b)
	}
	return b == 1
}

func (d *decoder) uvarint() uint64 { return d.ShortestUvarint() }

func (d *decoder) varint() int64 {
	v := d.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// int32 reads a uvarint that must fit in an int32.
func (d *decoder) int32() int32 {
	v := d.uvarint()
	if v > math.MaxInt32 {
		d.fail("%d is too large", v)
		return 0
	}
	return int32(v)
}

func (d *decoder) id() (v [16]byte) {
	if d.Len() < len(v) {
		d.fail("truncated id")
		return v
	}
	return [16]byte(d.Take(len(v)))
}

func (d *decoder) string() string {
	n := d.uvarint()
	if n > uint64(d.Len()) || n > stringBytesMax {
		d.fail("invalid string length %d", n)
		return ""
	}
	s := string(d.Take(int(n)))
	if !utf8.ValidString(s) {
		d.fail("string is not valid UTF-8")
		return ""
	}
	return s
}

// count reads the length of a list whose elements occupy at least elementBytes each.
func (d *decoder) count(elementBytes int) int {
	n := d.uvarint()
	if n > uint64(d.Len()/elementBytes) {
		d.fail("list of %d elements does not fit in %d bytes", n, d.Len())
		return 0
	}
	return int(n)
}

// finish returns the first error. Trailing bytes are an error.
func (d *decoder) finish() error {
	if d.Len() > 0 {
		d.fail("%d trailing bytes", d.Len())
	}
	return d.Err()
}

// list appends a list, encoding each element with put.
func list[T any](e *encoder, elements []T, put func(*encoder, T)) {
	e.uvarint(uint64(len(elements)))
	for _, x := range elements {
		put(e, x)
	}
}

// takeList reads a list written by list. An empty list is returned as nil.
func takeList[T any](d *decoder, elementBytes int, take func(*decoder) T) []T {
	n := d.count(elementBytes)
	if n == 0 {
		return nil
	}
	elements := make([]T, 0, n)
	for range n {
		elements = append(elements, take(d))
		if d.Failed() {
			return nil
		}
	}
	return elements
}

// number is an ID or other unsigned integer.
type number interface {
	~uint8 | ~uint16 | ~uint32 | ~uint64
}

func numbers[T number](e *encoder, list_ []T) {
	list(e, list_, func(e *encoder, v T) { e.uvarint(uint64(v)) })
}

func takeNumbers[T number](d *decoder) []T {
	return takeList(d, 1, func(d *decoder) T { return takeNumber[T](d) })
}

// takeNumber reads a uvarint that must fit in T.
func takeNumber[T number](d *decoder) T {
	v := d.uvarint()
	if uint64(T(v)) != v {
		d.fail("%d is too large", v)
		return 0
	}
	return T(v)
}
