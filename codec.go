package leat

import (
	"bytes"
	"encoding"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/table/keyshape"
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
	tuple  tuple  // set by TupleCodec
	shape  string // see package keyshape; "" for BytesCodec and custom codecs
	err    error  // why the codec is invalid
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
//
// The codec is invalid if T is or contains a struct that has no exported fields and does not encode itself,
// because its value would be stored as {}.
func JSONCodec[T any]() Codec[T] {
	c := NewCodec(
		func(v T) ([]byte, error) { return json.Marshal(v) },
		func(b []byte) (v T, err error) {
			err = json.Unmarshal(b, &v)
			return v, err
		})
	c.shape = keyshape.JSON
	if hidden := (jsonUse{Type: reflect.TypeFor[T]()}).hiddenStruct(make(map[jsonUse]bool)); hidden != nil {
		c.err = &ConfigError{Property: "JSONCodec", Value: reflect.TypeFor[T]().String(), Rule: fmt.Sprintf("would store %v as {}, because it has no "+
			"exported fields: export them, implement json.Marshaler, or use a pointer if only that implements it", hidden)}
	}
	return c
}

// jsonUse is a type at one place in a value. encoding/json calls the methods of its pointer only if it is addressable.
type jsonUse struct {
	reflect.Type
	addressable bool
}

// hiddenStruct returns a struct within t whose data encoding/json would drop entirely, or nil.
func (t jsonUse) hiddenStruct(seen map[jsonUse]bool) reflect.Type {
	methods := t.Type
	if t.addressable {
		methods = reflect.PointerTo(t.Type)
	}
	if seen[t] || methods.Implements(reflect.TypeFor[json.Marshaler]()) || methods.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		addressable := t.Kind() != reflect.Map && (t.Kind() != reflect.Array || t.addressable)
		return jsonUse{t.Elem(), addressable}.hiddenStruct(seen)
	case reflect.Struct:
		stored := t.Size() == 0
		for _, f := range reflect.VisibleFields(t.Type) {
			inner := f.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}
			inlined := f.Anonymous && inner.Kind() == reflect.Struct
			tag := f.Tag.Get("json")
			if inlined && tag == "" || !inlined && !f.IsExported() {
				continue
			}
			stored = true
			if tag == "-" || len(f.Index) > 1 { // whether a promoted field is encoded depends on the fields above it
				continue
			}
			if hidden := (jsonUse{f.Type, t.addressable}).hiddenStruct(seen); hidden != nil {
				return hidden
			}
		}
		if !stored {
			return t.Type
		}
	}
	return nil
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

// prefix encodes the arguments of a Prefix method. what is "key" or "value", and encode is c.Encode with the caller's errors.
func (c Codec[T]) prefix(topic, what string, leading []any, encode func(T) ([]byte, error)) ([]byte, error) {
	if c.tuple != nil {
		return c.tuple.prefix(what, leading)
	}
	var v T
	if len(leading) != 1 || !assign(reflect.ValueOf(&v).Elem(), leading[0]) {
		return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(leading), Rule: fmt.Sprintf("must be one %v, like the %s", reflect.TypeFor[T](), what)}
	}
	prefix, err := encode(v)
	if err == nil && c.breaksPrefix(v, prefix) {
		return nil, topicError(topic, &ConfigError{Property: "Prefix", Value: fmt.Sprint(v),
			Rule: "needs a " + what + " codec that preserves prefixes, such as StringCodec, BytesCodec or TupleCodec"})
	}
	return prefix, err
}

// breaksPrefix reports whether the longer keys that start with key are known not to start with its
// encoding, as after a length, a closing quote or a hash. A codec may preserve only the prefixes that end
// at a separator, so it tries each ASCII character. A codec that rejects such a key may preserve others.
func (c Codec[T]) breaksPrefix(key T, encoded []byte) (breaks bool) {
	if c.shape == keyshape.JSON {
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

func (f intFormat) appendValue(b []byte, v reflect.Value) []byte {
	if v.CanInt() {
		return f.append(b, uint64(v.Int()))
	}
	return f.append(b, v.Uint())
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

// TupleCodec returns a codec for composite keys. T is a struct, and keys sort by its first field,
// then by its second, and so on. [TypedTable.Prefix] selects the keys with given leading fields.
//
// The fields are stored one after another, without their names. Renaming a field is therefore safe,
// but adding, removing or reordering fields, or changing a type, changes the format, which [OpenTable]
// rejects. Every field must be exported and have one of these types, or the codec
// returns a [*ConfigError]:
//
//	string     its bytes, with 00 written as 00 ff, and then 00 01
//	integer    as by IntCodec
//	time.Time  Unix seconds as an int64 and nanoseconds as a uint32; decoded in UTC
//	[N]byte    its bytes, as for a UUID
func TupleCodec[T any]() Codec[T] {
	fields, err := tupleOf(reflect.TypeFor[T]())
	c := NewCodec(
		func(v T) ([]byte, error) { return fields.encode(reflect.ValueOf(&v).Elem()), nil },
		func(b []byte) (v T, err error) {
			err = fields.decode(b, reflect.ValueOf(&v).Elem())
			return v, err
		})
	c.tuple, c.shape, c.err = fields, fields.shape(), err
	return c
}

// tuple is the format of a struct. No encoding of a field is a prefix of another, so comparing two
// encoded tuples compares their fields in turn.
type tuple []tupleField

type tupleField struct {
	name   string
	typ    reflect.Type
	shape  string // the type in a key shape
	append func(b []byte, v reflect.Value) []byte
	// cut decodes the start of b into v.
	cut func(b []byte, v reflect.Value) (rest []byte, err error)
}

func tupleOf(t reflect.Type) (tuple, error) {
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return nil, &ConfigError{Property: "TupleCodec", Value: t.String(), Rule: "must be a struct with at least one field"}
	}
	var fields tuple
	for s := range t.Fields() {
		f, zero := tupleField{name: s.Name, typ: s.Type}, reflect.Zero(s.Type)
		switch {
		case s.Type.Kind() == reflect.String:
			f.append, f.cut = appendTupleString, cutTupleString
			f.shape = keyshape.String
		case zero.CanInt() || zero.CanUint():
			format := intFormatOf(s.Type)
			f.append, f.cut = format.appendValue, fixedSize(format.size, format.parseValue)
			f.shape = format.shape()
		case s.Type == reflect.TypeFor[time.Time]():
			f.append, f.cut = appendTupleTime, fixedSize(12, parseTupleTime)
			f.shape = keyshape.Time
		case s.Type.Kind() == reflect.Array && s.Type.Elem().Kind() == reflect.Uint8:
			f.append = func(b []byte, v reflect.Value) []byte { return append(b, v.Bytes()...) }
			f.cut = fixedSize(s.Type.Len(), func(b []byte, v reflect.Value) error { copy(v.Bytes(), b); return nil })
			f.shape = keyshape.Array(s.Type.Len())
		}
		if f.append == nil || !s.IsExported() {
			return nil, &ConfigError{Property: "TupleCodec", Value: t.String() + "." + s.Name,
				Rule: "must be an exported field that is a string, an integer, a time.Time or a byte array"}
		}
		fields = append(fields, f)
	}
	return fields, nil
}

func (t tuple) shape() string {
	var fields []string
	for _, f := range t {
		fields = append(fields, f.name+" "+f.shape)
	}
	return keyshape.Tuple(fields)
}

// encode encodes the fields of v, which is addressable.
func (t tuple) encode(v reflect.Value) []byte {
	b := make([]byte, 0, 32)
	for i, f := range t {
		b = f.append(b, v.Field(i))
	}
	return b
}

func (t tuple) decode(b []byte, v reflect.Value) (err error) {
	for i, f := range t {
		b, err = f.cut(b, v.Field(i))
		if err != nil {
			return fmt.Errorf("field %s: %w", f.name, err)
		}
	}
	if len(b) > 0 {
		return fmt.Errorf("%d bytes after the last field", len(b))
	}
	return nil
}

// prefix encodes the leading fields of a tuple.
func (t tuple) prefix(what string, leading []any) (b []byte, err error) {
	if len(leading) > len(t) {
		return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(leading), Rule: fmt.Sprintf("must have at most %d fields, like the %s", len(t), what)}
	}
	for i, x := range leading {
		v := reflect.New(t[i].typ).Elem()
		if !assign(v, x) {
			return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprintf("%T(%[1]v)", x), Rule: fmt.Sprintf("must be a %v, like the %s's field %s", t[i].typ, what, t[i].name)}
		}
		b = t[i].append(b, v)
	}
	return b, nil
}

// assign sets v to x if Go would allow that, taking a string or an int for an untyped constant.
func assign(v reflect.Value, x any) bool {
	s, isString := x.(string)
	n, isInt := x.(int)
	switch {
	case x != nil && reflect.TypeOf(x).AssignableTo(v.Type()):
		v.Set(reflect.ValueOf(x))
	case isString && v.Kind() == reflect.String:
		v.SetString(s)
	case isInt && v.CanInt() && !v.OverflowInt(int64(n)):
		v.SetInt(int64(n))
	case isInt && v.CanUint() && n >= 0 && !v.OverflowUint(uint64(n)):
		v.SetUint(uint64(n))
	default:
		return false
	}
	return true
}

// fixedSize returns the cut function of a field that always takes size bytes.
func fixedSize(size int, parse func([]byte, reflect.Value) error) func([]byte, reflect.Value) ([]byte, error) {
	return func(b []byte, v reflect.Value) ([]byte, error) {
		if len(b) < size {
			return nil, fmt.Errorf("got %d bytes, want %d", len(b), size)
		}
		return b[size:], parse(b[:size], v)
	}
}

// The bytes that may follow a zero byte in a tuple's string.
const (
	tupleStringEnd  = 0x01
	tupleStringZero = 0xff
)

func appendTupleString(b []byte, v reflect.Value) []byte {
	for _, c := range []byte(v.String()) {
		b = append(b, c)
		if c == 0 {
			b = append(b, tupleStringZero)
		}
	}
	return append(b, 0, tupleStringEnd)
}

func cutTupleString(b []byte, v reflect.Value) ([]byte, error) {
	var s []byte
	for {
		part, rest, _ := bytes.Cut(b, []byte{0})
		s = append(s, part...)
		switch {
		case len(rest) == 0:
			return nil, errors.New("string is not terminated")
		case rest[0] == tupleStringEnd:
			v.SetString(string(s))
			return rest[1:], nil
		case rest[0] != tupleStringZero:
			return nil, fmt.Errorf("string has the invalid escape sequence 00 %02x", rest[0])
		}
		s, b = append(s, 0), rest[1:]
	}
}

func appendTupleTime(b []byte, v reflect.Value) []byte {
	t, _ := reflect.TypeAssert[time.Time](v)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Unix())^1<<63)
	return binary.BigEndian.AppendUint32(b, uint32(t.Nanosecond()))
}

func parseTupleTime(b []byte, v reflect.Value) error {
	seconds, nanos := int64(binary.BigEndian.Uint64(b)^1<<63), binary.BigEndian.Uint32(b[8:])
	if nanos >= 1e9 {
		return fmt.Errorf("time has %d nanoseconds", nanos)
	}
	v.Set(reflect.ValueOf(time.Unix(seconds, int64(nanos)).UTC()))
	return nil
}
