package leat

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/leatlog/leat/internal/table/keyshape"
)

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
//	float      as by FloatCodec
//	time.Time  as by TimeCodec
//	[N]byte    its bytes, as for a UUID
func TupleCodec[T any]() Codec[T] {
	fields, err := tupleOf(reflect.TypeFor[T]())
	c := NewCodec(
		func(v T) ([]byte, error) { return fields.encode(reflect.ValueOf(&v).Elem()) },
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
	append func(b []byte, v reflect.Value) ([]byte, error)
	// cut decodes the start of b into v.
	cut func(b []byte, v reflect.Value) (rest []byte, err error)
}

func tupleOf(t reflect.Type) (tuple, error) {
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return nil, &ConfigError{Property: "TupleCodec", Value: t.String(), Rule: "must be a struct with at least one field"}
	}
	var fields tuple
	for s := range t.Fields() {
		f := tupleFieldOf(s.Type)
		f.name = s.Name
		if f.append == nil || !s.IsExported() {
			return nil, &ConfigError{Property: "TupleCodec", Value: t.String() + "." + s.Name,
				Rule: "must be an exported field that is a string, an integer, a float, a time.Time or a byte array"}
		}
		fields = append(fields, f)
	}
	return fields, nil
}

// tupleFieldOf returns the format of a type. Its append is nil if the type has none.
func tupleFieldOf(t reflect.Type) tupleField {
	f, zero := tupleField{typ: t}, reflect.Zero(t)
	switch {
	case t.Kind() == reflect.String:
		f.append, f.cut = appendTupleString, cutTupleString
		f.shape = keyshape.String
	case zero.CanInt() || zero.CanUint():
		format := intFormatOf(t)
		f.append, f.cut = format.appendValue, fixedSize(format.size, format.parseValue)
		f.shape = format.shape()
	case zero.CanFloat():
		size := int(t.Size())
		f.append = func(b []byte, v reflect.Value) ([]byte, error) { return keyshape.AppendFloat(b, v.Float(), size) }
		f.cut = fixedSize(size, func(b []byte, v reflect.Value) error { v.SetFloat(keyshape.DecodeFloat(b)); return nil })
		f.shape = keyshape.Float(size)
	case t == reflect.TypeFor[time.Time]():
		f.append, f.cut = appendTupleTime, fixedSize(12, parseTupleTime)
		f.shape = keyshape.Time
	case t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8:
		f.append = func(b []byte, v reflect.Value) ([]byte, error) { return append(b, v.Bytes()...), nil }
		f.cut = fixedSize(t.Len(), func(b []byte, v reflect.Value) error { copy(v.Bytes(), b); return nil })
		f.shape = keyshape.Array(t.Len())
	}
	return f
}

func (t tuple) shape() string {
	var fields []string
	for _, f := range t {
		fields = append(fields, f.name+" "+f.shape)
	}
	return keyshape.Tuple(fields)
}

// encode encodes the fields of v, which is addressable.
func (t tuple) encode(v reflect.Value) (b []byte, err error) {
	b = make([]byte, 0, 48)
	for i, f := range t {
		b, err = f.append(b, v.Field(i))
		if err != nil {
			return nil, fmt.Errorf("field %s: %w", f.name, err)
		}
	}
	return b, nil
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

func appendTupleString(b []byte, v reflect.Value) ([]byte, error) {
	for _, c := range []byte(v.String()) {
		b = append(b, c)
		if c == 0 {
			b = append(b, tupleStringZero)
		}
	}
	return append(b, 0, tupleStringEnd), nil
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

func appendTupleTime(b []byte, v reflect.Value) ([]byte, error) {
	t, _ := reflect.TypeAssert[time.Time](v)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Unix())^1<<63)
	return binary.BigEndian.AppendUint32(b, uint32(t.Nanosecond())), nil
}

func parseTupleTime(b []byte, v reflect.Value) error {
	seconds, nanos := int64(binary.BigEndian.Uint64(b)^1<<63), binary.BigEndian.Uint32(b[8:])
	if nanos >= 1e9 {
		return fmt.Errorf("time has %d nanoseconds", nanos)
	}
	v.Set(reflect.ValueOf(time.Unix(seconds, int64(nanos)).UTC()))
	return nil
}
