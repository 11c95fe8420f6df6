package leatschema

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// The library parses schemas, and decodes scalars. This file walks records, arrays, maps and
// unions itself: as Go values they lose their order, and a few bytes can claim gigabytes of them.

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
	err := w.write(t.logical.apply(t.Type, payload))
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
	switch {
	case t.Type == "boolean" && len(w.rest) > 0 && w.rest[0] > 1: // false in Java, and true in Python
		stored := w.rest[0]
		w.rest = w.rest[1:]
		return w.write(raw{stored, "boolean is neither 0 nor 1"})
	case t.scalar != nil:
		var v any
		if w.rest, err = t.scalar.Decode(w.rest, &v); err != nil {
			return err
		}
		return w.write(t.logical.apply(t.Type, v))
	case t.Type == "union":
		i, err := w.long()
		if err != nil {
			return err
		}
		if i < 0 || i >= int64(len(t.children)) {
			return fmt.Errorf("union has no branch %d", i)
		}
		return w.value(t.children[i], depth) // a branch is never a union
	case t.Type == "array":
		w.out.WriteByte('[')
		err = w.blocks(func() error {
			w.next()
			return w.value(t.children[0], depth+1)
		})
		w.out.WriteByte(']')
		return err
	}
	w.out.WriteByte('{')
	if t.Type == "map" {
		err = w.blocks(func() error { return w.entry(t.children[0], depth+1) })
	} else {
		for i := 0; i < len(t.children) && err == nil; i++ {
			err = w.field(t.Fields[i].Name, t.children[i], depth+1)
		}
	}
	w.out.WriteByte('}')
	return err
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
	n, err := w.long()
	if err != nil || n < 0 || n > int64(len(w.rest)) {
		return errAvroTruncated
	}
	key := string(w.rest[:n])
	w.rest = w.rest[n:]
	return w.field(key, t, depth)
}

func (w *avroWalker) field(name string, t *avroType, depth int) error {
	w.key(name)
	return w.value(t, depth)
}

func (w *avroWalker) long() (int64, error) {
	v, n := binary.Varint(w.rest)
	if n <= 0 {
		return 0, errAvroTruncated
	}
	w.rest = w.rest[n:]
	return v, nil
}
