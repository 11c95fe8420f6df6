package leatschema

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// This file writes the JSON as it reads: as Go values, fields lose their order, and a few bytes can claim gigabytes
// of arrays.

var errAvroTruncated = errors.New("truncated")

// decode is the decodeFunc of a type.
func (t *avroType) decode(payload []byte) ([]byte, error) {
	w := &avroWalker{rest: payload}
	if err := w.value(t, 0); err != nil {
		return nil, err
	}
	if len(w.rest) > 0 {
		return nil, fmt.Errorf("%d bytes after the value", len(w.rest))
	}
	return w.out.Bytes(), nil
}

// decodeBare is the decodeFunc of bytes at the top level, whose length Confluent's serializers omit.
func (t *avroType) decodeBare(payload []byte) ([]byte, error) {
	var w jsonWriter
	err := w.write(t.logical.apply(t.kind, payload))
	return w.out.Bytes(), err
}

// avroWalker converts one payload.
type avroWalker struct {
	jsonWriter
	rest []byte
}

func (w *avroWalker) value(t *avroType, depth int) (err error) {
	if err := w.checkLimits(depth); err != nil {
		return err
	}
	switch t.kind {
	case "reference":
		if t.guess == "" {
			return w.value(t.definition(), depth)
		}
		w.out.WriteString(`{"@raw":`)
		if err := w.value(t.definition(), depth+1); err != nil {
			return err
		}
		w.key("@reason")
		err = w.write(t.guess)
		w.out.WriteByte('}')
	case "union":
		i, err := w.long()
		if err != nil {
			return err
		}
		if i < 0 || i >= int64(len(t.children)) {
			return fmt.Errorf("union has no branch %d", i)
		}
		return w.value(t.children[i], depth) // a branch is never a union
	case "array":
		w.out.WriteByte('[')
		err = w.blocks(func() error {
			w.next()
			return w.value(t.children[0], depth+1)
		})
		w.out.WriteByte(']')
	case "map":
		w.out.WriteByte('{')
		err = w.blocks(func() error { return w.entry(t.children[0], depth+1) })
		w.out.WriteByte('}')
	case "record":
		w.out.WriteByte('{')
		for i := 0; i < len(t.children) && err == nil; i++ {
			err = w.field(t.names[i], t.children[i], depth+1)
		}
		w.out.WriteByte('}')
	default:
		v, err := w.scalar(t)
		if err != nil {
			return err
		}
		return w.write(t.logical.apply(t.kind, v))
	}
	return cmp.Or(err, w.checkLimits(depth))
}

// scalar reads a primitive, an enum or a fixed.
func (w *avroWalker) scalar(t *avroType) (any, error) {
	switch t.kind {
	case "boolean":
		v, err := littleEndian[uint8](w)
		if v > 1 { // false in Java, and true in Python
			return raw{v, "boolean is neither 0 nor 1"}, err
		}
		return v == 1, err
	case "int":
		v, err := w.long()
		if v != int64(int32(v)) {
			return raw{v, "int is out of range"}, err
		}
		return int32(v), err
	case "enum":
		i, err := w.long()
		if i < 0 || i >= int64(len(t.names)) {
			return raw{i, "enum index is out of range"}, err
		}
		return t.names[i], err
	case "long":
		return w.long()
	case "float":
		return littleEndian[float32](w)
	case "double":
		return littleEndian[float64](w)
	case "fixed":
		return w.take(t.size)
	case "bytes":
		return w.bytes()
	case "string":
		b, err := w.bytes()
		return string(b), err
	}
	return nil, nil // null
}

// blocks calls item for each element of an array or map.
func (w *avroWalker) blocks(item func() error) error {
	for {
		count, err := w.long()
		if count < 0 { // the block's size follows
			count = -max(count, -math.MaxInt64)
			_, err = w.long()
		}
		if err != nil || count == 0 {
			return err
		}
		for range count {
			if err := item(); err != nil {
				return err
			}
		}
	}
}

func (w *avroWalker) entry(t *avroType, depth int) error {
	key, err := w.bytes()
	if err != nil {
		return err
	}
	return w.field(string(key), t, depth)
}

func (w *avroWalker) field(name string, t *avroType, depth int) error {
	w.key(name)
	return w.value(t, depth)
}

func (w *avroWalker) bytes() ([]byte, error) {
	n, err := w.long()
	if err != nil {
		return nil, err
	}
	return w.take(n)
}

func (w *avroWalker) take(n int64) (b []byte, err error) {
	if n < 0 || n > int64(len(w.rest)) {
		return nil, errAvroTruncated
	}
	b, w.rest = w.rest[:n], w.rest[n:]
	return b, nil
}

func littleEndian[T uint8 | float32 | float64](w *avroWalker) (v T, err error) {
	n, err := binary.Decode(w.rest, binary.LittleEndian, &v)
	if err != nil {
		return 0, errAvroTruncated
	}
	w.rest = w.rest[n:]
	return v, nil
}

func (w *avroWalker) long() (int64, error) {
	v, n := binary.Varint(w.rest)
	if n <= 0 {
		return 0, errAvroTruncated
	}
	w.rest = w.rest[n:]
	return v, nil
}
