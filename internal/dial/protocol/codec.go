package protocol

import (
	"encoding/binary"
	"net"
	"reflect"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base/binfmt"
)

// Batch is a record batch. An encoded message may refer to it instead of having a copy.
type Batch []byte

// referBytesMin is the size from which a Batch is not copied.
const referBytesMin = 8 << 10

// Encode returns the encoding of the values that the pointers refer to.
func Encode(pointers ...any) net.Buffers {
	c := coder{out: make([]byte, 0, 192)}
	c.fields(pointers...)
	return append(c.parts, c.out)
}

// Decode is the inverse of Encode. It returns the bytes that it has allocated, and fails before they exceed limit.
func Decode(b []byte, limit int, pointers ...any) (allocated int, err error) {
	c := coder{decoding: true, in: binfmt.NewDecoder(b).Wrapping(ErrMalformed), left: limit}
	c.fields(pointers...)
	return limit - c.left, c.in.Finish()
}

// coder encodes or decodes, so that each layout is written once.
type coder struct {
	decoding bool
	depth    int // of nested errors

	in   binfmt.Decoder
	left int // the bytes that decoding may still allocate

	parts net.Buffers // precede out
	out   []byte
}

func (c *coder) fields(pointers ...any) {
	for _, p := range pointers {
		c.value(reflect.ValueOf(p).Elem())
	}
}

func (c *coder) value(v reflect.Value) {
	switch k := v.Kind(); {
	case k == reflect.Bool:
		if b := c.flag(v.Bool()); c.decoding {
			v.SetBool(b)
		}
	case v.CanInt() && c.decoding:
		n := c.in.Varint()
		c.in.Require(!v.OverflowInt(n))
		v.SetInt(n)
	case v.CanInt():
		c.out = binary.AppendVarint(c.out, v.Int())
	case v.CanUint() && c.decoding:
		n := c.in.Uvarint()
		c.in.Require(!v.OverflowUint(n))
		v.SetUint(n)
	case v.CanUint():
		c.out = binary.AppendUvarint(c.out, v.Uint())
	case k == reflect.String && c.decoding:
		if b := c.in.Bytes(); c.allocate(len(b), 1) {
			v.SetString(string(b))
		}
	case k == reflect.String:
		c.out = binfmt.AppendBytes(c.out, v.String())
	case k == reflect.Array && c.decoding:
		b := c.in.Bytes()
		c.in.Require(len(b) == v.Len())
		copy(v.Bytes(), b)
	case k == reflect.Array:
		c.out = binfmt.AppendBytes(c.out, v.Bytes())
	case k == reflect.Slice:
		c.slice(v)
	case k == reflect.Map:
		c.mapping(v)
	case k == reflect.Pointer:
		c.pointer(v)
	case !c.layout(v.Addr().Interface()):
		for i := range v.NumField() {
			c.value(v.Field(i))
		}
	}
}

// flag encodes b, or decodes a bool. It returns the value in both cases.
func (c *coder) flag(b bool) bool {
	switch {
	case c.decoding:
		return c.in.UvarintUpTo(1) == 1
	case b:
		c.out = append(c.out, 1)
	default:
		c.out = append(c.out, 0)
	}
	return b
}

// length is flag for the length of a slice or a map, which is -1 for nil.
func (c *coder) length(v reflect.Value) int {
	if c.decoding {
		return int(c.in.UvarintUpTo(uint64(c.in.Len()))) - 1
	}
	n := v.Len()
	if v.IsNil() {
		n = -1
	}
	c.out = binary.AppendUvarint(c.out, uint64(n+1))
	return n
}

// allocate reports whether decoding may allocate n items, and fails the input otherwise.
func (c *coder) allocate(n int, itemBytes uintptr) bool {
	if int64(n)*int64(itemBytes) > int64(c.left) {
		c.in.Fail("too many items")
		return false
	}
	c.left -= n * int(itemBytes)
	return true
}

func (c *coder) slice(v reflect.Value) {
	n, item := c.length(v), v.Type().Elem()
	switch isBytes := item.Kind() == reflect.Uint8; {
	case n < 0:
	case isBytes && c.decoding:
		v.SetBytes(c.in.Take(n))
	case isBytes && n >= referBytesMin && v.Type() == reflect.TypeFor[Batch]():
		c.parts, c.out = append(c.parts, c.out, v.Bytes()), c.out[len(c.out):]
	case isBytes:
		if len(c.out)+n > cap(c.out) { // append would grow a large buffer in small steps
			c.out = slices.Grow(c.out, n+len(c.out))
		}
		c.out = append(c.out, v.Bytes()...)
	default:
		if c.decoding && c.allocate(n, item.Size()) {
			v.Set(reflect.MakeSlice(v.Type(), n, n))
		}
		for i := 0; i < n && !c.in.Failed(); i++ {
			c.value(v.Index(i))
		}
	}
}

// mapping codes a map whose keys are strings.
func (c *coder) mapping(v reflect.Value) {
	n, t := c.length(v), v.Type()
	if n >= 0 && c.decoding && c.allocate(n+8, 2*(t.Key().Size()+t.Elem().Size())) {
		v.Set(reflect.MakeMapWithSize(t, n))
	}
	keys := v.MapKeys()
	slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	for i := 0; i < n && !c.in.Failed(); i++ {
		key, item := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
		if !c.decoding {
			key.Set(keys[i])
			item.Set(v.MapIndex(key))
		}
		c.value(key)
		c.value(item)
		if c.decoding {
			v.SetMapIndex(key, item)
		}
	}
}

func (c *coder) pointer(v reflect.Value) {
	if t := v.Type().Elem(); c.flag(!v.IsNil()) && c.decoding && c.allocate(1, t.Size()) {
		v.Set(reflect.New(t))
	}
	if !v.IsNil() {
		c.value(v.Elem())
	}
}
