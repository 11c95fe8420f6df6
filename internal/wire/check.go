package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ErrMalformed is wrapped by every error about a malformed message.
var ErrMalformed = errors.New("malformed message")

// Upper bounds on the decoded size of message elements, excluding string contents.
const (
	// StructBytes is the cost of an element of an array of structs.
	StructBytes = 288
	// ListBytes is the cost of an element of an array of primitives.
	ListBytes = 16
	// TagBytes is the cost of an unknown tagged field, including its map.
	TagBytes = 512
)

// Rules holds the limits for checking a message.
type Rules struct {
	// Limit is the maximum estimated size of the decoded message, in bytes.
	Limit int64
	// ListBytes raises the cost of an element of an array of primitives above the package's
	// ListBytes, because a response may have a struct for each element.
	ListBytes int64
	// Trailing allows and ignores extra bytes after the message or after the known content of a
	// tagged field, as Kafka does. librdkafka 2.16 sends three extra bytes in a Metadata request
	// for all topics.
	Trailing bool
}

// Check verifies that b is safe to decode as a message of the given version: its counts and lengths
// fit within b, and the decoded message satisfies rules. It returns the estimated decoded size,
// excluding string contents. Errors wrap ErrMalformed.
func (l *Layout) Check(version int16, b []byte, rules Rules) (cost int64, err error) {
	rules.ListBytes = max(rules.ListBytes, ListBytes)
	w := walker{in: b, version: version, flexible: l.Flexible(version), rules: rules}
	w.body(&l.body)
	if w.err == nil && len(w.in) > 0 && !rules.Trailing {
		w.fail("%d trailing bytes", len(w.in))
	}
	return w.cost, w.err
}

// SkipTags skips the tagged fields at the start of b, such as those of a header, and returns the
// rest. They are not retained and have no cost.
func SkipTags(b []byte) (rest []byte, err error) {
	w := walker{in: b, flexible: true, rules: Rules{Limit: math.MaxInt64}}
	w.tags(nil)
	return w.in, w.err
}

// SkipString returns the non-compact string at the start of b, and the rest of b. A null string is
// empty. s aliases b.
func SkipString(b []byte) (s, rest []byte, err error) {
	w := walker{in: b}
	if n := w.length(false); n != -1 {
		s = w.take(n)
	}
	return s, w.in, w.err
}

// walker scans a message. The first violation sets err and discards the remaining input.
type walker struct {
	in       []byte
	version  int16
	flexible bool
	rules    Rules
	cost     int64
	err      error
}

func (w *walker) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
	}
	w.in = nil
}

// take consumes n bytes. It fails and returns nil if fewer remain.
func (w *walker) take(n int) []byte {
	if n < 0 || n > len(w.in) {
		w.fail("need %d bytes, have %d", n, len(w.in))
		return nil
	}
	b := w.in[:n]
	w.in = w.in[n:]
	return b
}

// charge adds the cost of n elements.
func (w *walker) charge(n int, each int64) {
	w.cost += int64(n) * each
	if w.cost > w.rules.Limit {
		w.fail("decoded size exceeds %d bytes", w.rules.Limit)
	}
}

// uvarint reads Kafka's unsigned varint: 32 bits in at most five bytes.
func (w *walker) uvarint() uint32 {
	v, n := binary.Uvarint(w.in[:min(len(w.in), 5)])
	if n <= 0 || v > math.MaxUint32 {
		w.fail("varint is truncated or exceeds 32 bits")
		return 0
	}
	w.in = w.in[n:]
	return uint32(v)
}

// length reads the length of a string, byte string or array; -1 means null.
func (w *walker) length(wide bool) int {
	switch {
	case w.flexible:
		return int(min(int64(w.uvarint())-1, math.MaxInt))
	case wide:
		if b := w.take(4); b != nil {
			return int(int32(binary.BigEndian.Uint32(b)))
		}
	default:
		if b := w.take(2); b != nil {
			return int(int16(binary.BigEndian.Uint16(b)))
		}
	}
	return 0
}

// skip skips the content of a string or byte string.
func (w *walker) skip(n int) {
	if n != -1 {
		w.take(n)
	}
}

// body skips a struct and its tagged fields.
func (w *walker) body(b *body) {
	w.fields(b.fields)
	if w.flexible && w.err == nil {
		w.tags(b.tagged)
	}
}

func (w *walker) fields(fields []field) {
	for i := range fields {
		if w.err != nil {
			return
		}
		if f := &fields[i]; f.in(w.version) {
			w.field(f)
		}
	}
}

func (w *walker) field(f *field) {
	switch f.kind {
	case kindFixed:
		w.take(f.size)
	case kindString:
		w.skip(w.length(false))
	case kindBytes:
		w.skip(w.length(true))
	case kindStruct:
		w.body(&f.body)
	case kindNullable:
		if b := w.take(1); b != nil && int8(b[0]) != -1 {
			w.charge(1, StructBytes)
			w.body(&f.body)
		}
	case kindArray, kindList:
		n := w.length(true)
		if n < -1 || n > len(w.in) { // each element takes at least one byte
			w.fail("array of %d elements does not fit in %d bytes", n, len(w.in))
			return
		}
		if n <= 0 {
			return
		}
		if f.kind == kindArray {
			w.charge(n, StructBytes)
		} else {
			w.charge(n, w.rules.ListBytes)
			if size := f.body.fields[0].size; size > 0 {
				w.take(int(min(int64(n)*int64(size), math.MaxInt)))
				return
			}
		}
		for range n {
			if w.err != nil {
				return
			}
			if f.kind == kindArray {
				w.body(&f.body)
			} else {
				w.field(&f.body.fields[0])
			}
		}
	}
}

// tags skips tagged fields, and checks the content of those in known.
func (w *walker) tags(known []taggedField) {
	n := w.uvarint()
	if int64(n) > int64(len(w.in)/2) {
		w.fail("%d tagged fields do not fit in %d bytes", n, len(w.in))
		return
	}
	if n > 0 {
		w.charge(int(n), TagBytes)
	}
	for range n {
		tag := w.uvarint()
		b := w.take(int(w.uvarint()))
		if w.err != nil {
			return
		}
		for i := range known {
			if known[i].tag == tag {
				w.inside(&known[i], b)
			}
		}
	}
}

// inside checks the content of a known tagged field.
func (w *walker) inside(t *taggedField, b []byte) {
	inner := walker{in: b, version: w.version, flexible: true, cost: w.cost, rules: w.rules}
	if t.plain {
		inner.fields(t.inside.fields)
	} else {
		inner.body(&t.inside)
	}
	if inner.err == nil && len(inner.in) > 0 && !w.rules.Trailing {
		inner.fail("%d trailing bytes in tagged field %d", len(inner.in), t.tag)
	}
	w.cost = inner.cost
	if inner.err != nil {
		w.err, w.in = inner.err, nil
	}
}
