package leat

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"unicode/utf8"
)

// Codec converts the keys or values of a [TypedTopic] or [TypedTable] to and from bytes. It is safe
// for concurrent use. The zero Codec is invalid.
//
// A codec is a stored format: a topic must be read with the codecs that wrote it. A key codec must
// encode equal keys to equal bytes, and a table's rows are sorted by those bytes. [StringCodec],
// [BytesCodec], [IntCodec] and [TupleCodec] preserve the order of their keys.
type Codec[T any] struct {
	encode func(T) ([]byte, error)
	decode func([]byte) (T, error)
	tuple  tuple // set by TupleCodec
	isJSON bool  // set by JSONCodec
	err    error // why the codec is invalid
}

// NewCodec returns a codec that calls two functions, which must be safe for concurrent use. decode
// may retain its argument but must not modify it. For Protocol Buffers:
//
//	leat.NewCodec(
//		func(m *pb.Order) ([]byte, error) { return proto.Marshal(m) },
//		func(b []byte) (*pb.Order, error) { m := new(pb.Order); return m, proto.Unmarshal(b, m) },
//	)
func NewCodec[T any](encode func(T) ([]byte, error), decode func([]byte) (T, error)) Codec[T] {
	return Codec[T]{encode: encode, decode: decode}
}

// JSONCodec returns a codec that uses [encoding/json]. It preserves neither order nor prefixes.
func JSONCodec[T any]() Codec[T] {
	c := NewCodec(
		func(v T) ([]byte, error) { return json.Marshal(v) },
		func(b []byte) (v T, err error) {
			err = json.Unmarshal(b, &v)
			return v, err
		})
	c.isJSON = true
	return c
}

// StringCodec returns a codec that stores the bytes of a string, like Kafka's StringSerializer. The
// empty string is an empty key or value, not a missing one. A missing key decodes as "".
func StringCodec() Codec[string] {
	return NewCodec(
		func(s string) ([]byte, error) { return []byte(s), nil },
		func(b []byte) (string, error) { return string(b), nil })
}

// BytesCodec returns a codec that passes bytes through without copying them. Use it with nil keys for
// a topic whose records have no key.
func BytesCodec() Codec[[]byte] {
	same := func(b []byte) ([]byte, error) { return b, nil }
	return NewCodec(same, same)
}

// IntCodec returns a codec that stores an integer in big-endian order, in as many bytes as its type
// has; int, uint and uintptr take 8 on every platform. Decoding rejects any other length.
//
// The sign bit of a signed type is inverted, so that negative numbers sort first. Kafka's
// LongSerializer does not do that, and corresponds to IntCodec[uint64].
func IntCodec[T ~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~uintptr]() Codec[T] {
	f := intFormatOf(reflect.TypeFor[T]())
	return NewCodec(
		func(v T) ([]byte, error) { return f.append(nil, uint64(v)), nil },
		func(b []byte) (T, error) {
			n, err := f.parse(b)
			return T(n), err
		})
}

// Encode returns the encoding of v.
func (c Codec[T]) Encode(v T) ([]byte, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	return c.encode(v)
}

// Decode returns the value that b encodes, or the zero value and an error. The value may share
// memory with b.
func (c Codec[T]) Decode(b []byte) (zero T, err error) {
	if err := c.validate(); err != nil {
		return zero, err
	}
	v, err := c.decode(b)
	if err != nil {
		return zero, err
	}
	return v, nil
}

// breaksPrefix reports whether the longer keys that start with key are known not to start with its
// encoding, as after a length, a closing quote or a hash. A codec may preserve only the prefixes that end
// at a separator, so it tries each ASCII character. A codec that rejects such a key may preserve others.
func (c Codec[T]) breaksPrefix(key T, encoded []byte) (breaks bool) {
	if c.isJSON {
		return true
	}
	defer func() { _ = recover() }() // a panic also rejects the key, which the caller did not choose
	v := reflect.ValueOf(&key).Elem()
	var extend func(suffix string)
	switch {
	case v.Kind() == reflect.String:
		start := v.String()
		extend = func(suffix string) { v.SetString(start + suffix) }
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		start := slices.Clip(v.Bytes())
		extend = func(suffix string) { v.SetBytes(append(start, suffix...)) }
	default:
		return false
	}
	for next := range byte(utf8.RuneSelf) {
		extend(string([]byte{next, next})) // a separator may be doubled, as in "::"
		if longer, err := c.encode(key); err != nil || bytes.HasPrefix(longer, encoded) {
			return false
		}
	}
	return true
}

func (c Codec[T]) validate() error {
	if c.err == nil && (c.encode == nil || c.decode == nil) {
		return &ConfigError{Property: "Codec", Value: reflect.TypeFor[T]().String(), Rule: "must have an encode and a decode function"}
	}
	return c.err
}
