package leat

import (
	"fmt"
	"reflect"
	"time"

	"github.com/leatlog/leat/internal/table/jsoncodec"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// Codec converts the keys or values of a [TypedTopic] or [TypedTable] to and from bytes. It is safe
// for concurrent use. The zero Codec is invalid.
//
// A codec is a stored format: a topic must be read with the codecs that wrote it. A key codec must
// encode equal keys to equal bytes, and a table's rows are sorted by those bytes. All built-in codecs
// except [JSONCodec] preserve the order of their keys.
type Codec[T any] struct {
	encode func(T) ([]byte, error)
	decode func([]byte) (T, error)
	tuple  tuple               // set by TupleCodec
	json   *jsoncodec.Codec[T] // set by JSONCodec
	shape  string              // see package keyshape; "" for BytesCodec and custom codecs
	err    error               // why the codec is invalid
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

// JSONCodec returns a codec that stores what [encoding/json] does, but returns an error where that would drop or alter data.
// It preserves neither order nor prefixes, so a range of its keys or index values rejects Prefix, From, To and Reverse.
//
// The codec is invalid if JSON would omit data of T: a struct without exported fields that does not encode itself, two fields
// with one JSON name, or a field beside an embedded type, such as [time.Time], whose marshaler the struct inherits. Encode
// rejects such a type in an interface. Decode fails if a struct has a field beside an embedded type whose unmarshaler it
// inherits. Encode and Decode reject invalid UTF-8; store such data as a []byte.
//
// A number in an interface decodes as a float64. An integer of 2^53 or more in magnitude decodes as an int64, or else as a
// uint64, or else as an [encoding/json.Number].
//
// Decode ignores members that T lacks, but a transaction cannot write such a row back; see [TypedTable.PutTx].
func JSONCodec[T any]() Codec[T] {
	json := jsoncodec.New[T]()
	c := NewCodec(json.Encode, json.Decode)
	c.shape, c.json = keyshape.JSON, json
	if err := json.Omission(); err != nil {
		c.err = &ConfigError{Property: "JSONCodec", Value: reflect.TypeFor[T]().String(), Rule: err.Error()}
	}
	return c
}

// StringCodec returns a codec that stores the bytes of a string, like Kafka's StringSerializer. The
// empty string is an empty key or value, not a missing one. A missing key decodes as "".
func StringCodec() Codec[string] {
	c := NewCodec(
		func(s string) ([]byte, error) { return []byte(s), nil },
		func(b []byte) (string, error) { return string(b), nil })
	c.shape = keyshape.String
	return c
}

// BytesCodec returns a codec that passes bytes through without copying them. Use it with nil keys for
// a topic whose records have no key.
func BytesCodec() Codec[[]byte] {
	same := func(b []byte) ([]byte, error) { return b, nil }
	return NewCodec(same, same) // without a shape, because it reads the keys of any table
}

// IntCodec returns a codec that stores an integer in big-endian order, in as many bytes as its type
// has; int, uint and uintptr take 8 on every platform. Decoding rejects any other length.
//
// The sign bit of a signed type is inverted, so that negative numbers sort first. Kafka's
// LongSerializer does not do that, and corresponds to IntCodec[uint64].
func IntCodec[T ~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~uintptr]() Codec[T] {
	f := intFormatOf(reflect.TypeFor[T]())
	c := NewCodec(
		func(v T) ([]byte, error) { return f.append(nil, uint64(v)), nil },
		func(b []byte) (T, error) {
			n, err := f.parse(b)
			return T(n), err
		})
	c.shape = f.shape()
	return c
}

// FloatCodec returns a codec that stores the IEEE 754 bits of a number in big-endian order, with the sign bit of a positive
// number set and all bits of a negative one inverted. It stores -0 as 0, and rejects NaN.
func FloatCodec[T ~float32 | ~float64]() Codec[T] { return fieldCodec[T]() }

// TimeCodec returns a codec that stores Unix seconds, as by IntCodec[int64], and then nanoseconds as a uint32. It decodes in UTC.
func TimeCodec() Codec[time.Time] { return fieldCodec[time.Time]() }

// fieldCodec returns the codec that stores a T as a tuple does.
func fieldCodec[T any]() Codec[T] {
	f := tupleFieldOf(reflect.TypeFor[T]())
	c := NewCodec(
		func(v T) ([]byte, error) { return f.append(nil, reflect.ValueOf(v)) },
		func(b []byte) (v T, err error) {
			rest, err := f.cut(b, reflect.ValueOf(&v).Elem())
			if len(rest) > 0 {
				err = fmt.Errorf("got %d bytes, want %d", len(b), len(b)-len(rest))
			}
			return v, err
		})
	c.shape = f.shape
	return c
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

// decodeWhole decodes b if c can tell that it ignores no member of b.
func (c Codec[T]) decodeWhole(b []byte) (v T, ok bool) {
	if c.json == nil {
		return v, false
	}
	return c.json.DecodeWhole(b)
}

// mayBeJSON reports whether c may store JSON. A codec from NewCodec may wrap JSON.
func (c Codec[T]) mayBeJSON() bool { return c.json != nil || c.shape == "" }

// checkWriteBack returns an error if replacing stored by next would erase a member that c ignores.
func (c Codec[T]) checkWriteBack(stored, next []byte) error {
	if c.json != nil {
		return c.json.CheckWriteBack(stored, next)
	}
	return jsoncodec.CheckWriteBack(stored, next, c.Decode, c.Encode)
}

// decodeToRewrite is Decode for a row that is certain to be written back.
func (c Codec[T]) decodeToRewrite(b []byte) (T, error) {
	v, whole := c.decodeWhole(b)
	if whole {
		return v, nil
	}
	if err := c.checkWriteBack(b, nil); err != nil {
		return v, fmt.Errorf("the row %w", err)
	}
	return c.Decode(b)
}

// keyShape returns the shape that a topic stores for keys of c, or "".
func (c Codec[T]) keyShape() string {
	if c.json != nil {
		return keyshape.JSONOf(c.json.KeyType())
	}
	return c.shape
}

// valueShape returns the shape that a topic stores for values of c. It is "" unless they are numbers, times or tuples.
func (c Codec[T]) valueShape() string {
	if c.shape == keyshape.String || c.shape == keyshape.JSON {
		return ""
	}
	return c.shape
}

func (c Codec[T]) validate() error {
	if c.err == nil && (c.encode == nil || c.decode == nil) {
		return &ConfigError{Property: "Codec", Value: reflect.TypeFor[T]().String(), Rule: "must have an encode and a decode function"}
	}
	return c.err
}

// intFormat is the order-preserving format of an integer type; see IntCodec. Its methods take and
// return an integer converted to uint64.
type intFormat struct {
	zero reflect.Value
	size int
	bias uint64 // added before encoding, so that the lowest value is all zeros
}

func intFormatOf(t reflect.Type) intFormat {
	f := intFormat{zero: reflect.Zero(t), size: int(t.Size())}
	if k := t.Kind(); k == reflect.Int || k == reflect.Uint || k == reflect.Uintptr {
		f.size = 8
	}
	if f.zero.CanInt() {
		f.bias = 1 << (8*f.size - 1)
	}
	return f
}

func (f intFormat) shape() string { return keyshape.Int(f.size, f.zero.CanInt()) }

func (f intFormat) append(b []byte, n uint64) []byte {
	for i := f.size - 1; i >= 0; i-- {
		b = append(b, byte((n+f.bias)>>(8*i)))
	}
	return b
}

func (f intFormat) parse(b []byte) (n uint64, err error) {
	if len(b) != f.size {
		return 0, fmt.Errorf("got %d bytes, want %d", len(b), f.size)
	}
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	n -= f.bias
	if f.zero.CanInt() && f.zero.OverflowInt(int64(n)) || f.zero.CanUint() && f.zero.OverflowUint(n) {
		return 0, fmt.Errorf("integer %x overflows %v on this platform", b, f.zero.Type())
	}
	return n, nil
}

func (f intFormat) appendValue(b []byte, v reflect.Value) ([]byte, error) {
	if v.CanInt() {
		return f.append(b, uint64(v.Int())), nil
	}
	return f.append(b, v.Uint()), nil
}

func (f intFormat) parseValue(b []byte, v reflect.Value) error {
	n, err := f.parse(b)
	if v.CanInt() {
		v.SetInt(int64(n))
	} else {
		v.SetUint(n)
	}
	return err
}
