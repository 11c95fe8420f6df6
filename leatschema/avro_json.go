package leatschema

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
	"time"

	"github.com/twmb/avro"
)

// The library parses schemas, and decodes scalars and logical types. This file walks records, arrays, maps and
// unions itself: as Go values they lose their order, and a few bytes can claim gigabytes of them.

var errAvroTruncated = errors.New("truncated")

// decode is the decodeFunc of a type.
func (t *avroType) decode(payload []byte) ([]byte, error) {
	w := &avroWalker{rest: payload}
	w.json = json.NewEncoder(&w.out)
	w.json.SetEscapeHTML(false)
	if err := w.value(t, 0); err != nil {
		return nil, err
	}
	if len(w.rest) > 0 {
		return nil, fmt.Errorf("%d bytes after the value", len(w.rest))
	}
	return w.out.Bytes(), nil
}

// avroWalker converts one payload. Every value adds to the output, whose limit therefore bounds the work.
type avroWalker struct {
	rest []byte
	out  bytes.Buffer
	json *json.Encoder // writes to out
}

func (w *avroWalker) value(t *avroType, depth int) (err error) {
	switch {
	case depth > depthMax:
		return errTooDeep
	case w.out.Len() > jsonBytesMax:
		return errTooLarge
	case t.scalar != nil:
		var v any
		if w.rest, err = t.scalar.Decode(w.rest, &v); err != nil {
			return err
		}
		return w.write(readable(v, t.SchemaNode))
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
		err = w.blocks(func() error { return w.value(t.children[0], depth+1) })
		w.out.WriteByte(']')
		return err
	}
	w.out.WriteByte('{')
	if t.Type == "map" {
		err = w.blocks(func() error { return w.entry(t.children[0], depth+1) })
	} else {
		for i := 0; i < len(t.children) && err == nil; i++ {
			if i > 0 {
				w.out.WriteByte(',')
			}
			err = w.field(t.Fields[i].Name, t.children[i], depth+1)
		}
	}
	w.out.WriteByte('}')
	return err
}

// blocks calls item for each element of an array or map.
func (w *avroWalker) blocks(item func() error) error {
	for first := true; ; {
		count, err := w.long()
		if count < 0 { // the block's size follows
			count = -max(count, -math.MaxInt64)
			_, err = w.long()
		}
		if err != nil || count == 0 {
			return err
		}
		for range count {
			if !first {
				w.out.WriteByte(',')
			}
			if first, err = false, item(); err != nil {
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
	if err := w.write(name); err != nil {
		return err
	}
	w.out.WriteByte(':')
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

func (w *avroWalker) write(v any) error {
	if err := w.json.Encode(v); err != nil {
		return err
	}
	w.out.Truncate(w.out.Len() - len("\n"))
	return nil
}

// readable converts a decoded scalar to a value for encoding/json.
func readable(v any, n *avro.SchemaNode) any {
	switch v := v.(type) {
	case float32:
		return readableFloat(v)
	case float64:
		return readableFloat(v)
	case time.Time:
		switch {
		case n.LogicalType == "date":
			return v.Format(time.DateOnly)
		case strings.HasPrefix(n.LogicalType, "local-"):
			return v.Format("2006-01-02T15:04:05.999999999")
		}
		return v.Format(time.RFC3339Nano)
	case time.Duration:
		if v < 0 || v >= 24*time.Hour {
			return v.String()
		}
		return time.Time{}.Add(v).Format("15:04:05.999999")
	case *big.Rat:
		digits, _ := v.FloatPrec() // exact, because the denominator is a power of ten
		return json.Number(v.FloatString(max(digits, n.Scale)))
	case [16]byte:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:])
	case avro.Duration:
		return map[string]uint32{"months": v.Months, "days": v.Days, "milliseconds": v.Milliseconds}
	}
	return v
}

// readableFloat spells the numbers that JSON lacks as Protobuf's mapping does.
func readableFloat[F float32 | float64](v F) any {
	switch f := float64(v); {
	case math.IsNaN(f):
		return "NaN"
	case math.IsInf(f, 1):
		return "Infinity"
	case math.IsInf(f, -1):
		return "-Infinity"
	}
	return v
}
