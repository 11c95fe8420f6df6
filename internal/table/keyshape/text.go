package keyshape

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	// rawPrefix starts the text of a key that is given as its bytes.
	rawPrefix = "0x"
	// A tuple writes a zero byte of a string as stringZero, and ends the string with stringEnd.
	stringZero = "\x00\xff"
	stringEnd  = "\x00\x01"
)

// Format returns the text of a key, which Key converts back. If s converts keys, the text is printable.
func (s Shape) Format(key []byte) string {
	if !s.Converts() {
		return string(key)
	}
	var parts []string
	rest := key
	for _, f := range s.fields {
		var part string
		part, rest = f.format(rest)
		parts = append(parts, part)
	}
	// The key may be truncated, have further bytes, or hold a year that RFC 3339 lacks. One test covers all of these:
	// a user who copies the text must get this row.
	text := strings.Join(parts, ",")
	again, err := s.Key(text)
	if err != nil || !bytes.Equal(again, key) {
		return rawPrefix + hex.EncodeToString(key)
	}
	return text
}

// format returns the text of the field at the start of b. For malformed bytes, the text is arbitrary.
func (f field) format(b []byte) (text string, rest []byte) {
	if f.kind == kindString {
		escaped, rest, _ := bytes.Cut(b, []byte(stringEnd))
		return quoteIfNeeded(strings.ReplaceAll(string(escaped), stringZero, "\x00")), rest
	}
	if len(b) < f.size {
		return "", nil
	}
	b, rest = b[:f.size], b[f.size:]
	switch f.kind {
	case kindSigned:
		return strconv.FormatInt(int64(bigEndian(b)-signBit(f.size)), 10), rest
	case kindUnsigned:
		return strconv.FormatUint(bigEndian(b), 10), rest
	case kindFloat:
		n, format := DecodeFloat(b), byte('f')
		if size := math.Abs(n); size >= 1e21 || size < 1e-6 { // as in JSON
			format = 'g'
		}
		return strconv.FormatFloat(n, format, -1, 8*f.size), rest
	case kindTime:
		seconds, nanos := int64(bigEndian(b[:8])-signBit(8)), int64(bigEndian(b[8:]))
		return time.Unix(seconds, nanos).UTC().Format(time.RFC3339Nano), rest
	}
	return hex.EncodeToString(b), rest
}

func quoteIfNeeded(s string) string {
	quoted := strconv.Quote(s)
	hasEscapes := len(quoted) != len(s)+2
	ambiguous := s == "" || s != strings.TrimSpace(s) || strings.Contains(s, ",") || strings.HasPrefix(s, rawPrefix)
	if hasEscapes || ambiguous {
		return quoted
	}
	return s
}

// Key returns the key that text stands for. An error is worded to follow the text, as in `"x" must have ...`.
func (s Shape) Key(text string) ([]byte, error) { return s.parse(text, len(s.fields)) }

// Prefix is like Bound, but rejects a date as the last field. It would select one instant, although it looks like a whole day.
func (s Shape) Prefix(text string) ([]byte, error) {
	values, _ := split(text) // Bound returns the error
	if last := len(values) - 1; last >= 0 && last < len(s.fields) && s.fields[last].kind == kindTime && len(values[last]) == len(time.DateOnly) {
		return nil, errors.New("must have a whole time, because a prefix matches whole fields; for a day, use --from and --to of leat table scan")
	}
	return s.Bound(text)
}

// Bound is like Key, but text may have only the leading fields, or be empty.
func (s Shape) Bound(text string) ([]byte, error) {
	if text == "" {
		return []byte{}, nil
	}
	return s.parse(text, 1)
}

func (s Shape) parse(text string, fieldsMin int) ([]byte, error) {
	if !s.Converts() {
		return []byte(text), nil
	}
	digits, isRaw := strings.CutPrefix(text, rawPrefix)
	if isRaw {
		key, err := hex.AppendDecode([]byte{}, []byte(digits))
		if err != nil {
			return nil, errors.New("must have pairs of hexadecimal digits after 0x; put a string that starts with 0x in double quotes")
		}
		return key, nil
	}
	values, err := split(text)
	if err != nil {
		return nil, err
	}
	if s.fields[0].name == "" {
		values = []string{strings.Join(values, ",")} // so that the error of 4,5 explains the number
	}
	if len(values) < fieldsMin || len(values) > len(s.fields) {
		return nil, fmt.Errorf("must have the shape %s, with commas between fields", s)
	}
	key := []byte{}
	for i, value := range values {
		f := s.fields[i]
		var ok bool
		key, ok = f.append(key, value)
		if !ok {
			return nil, fmt.Errorf("must have the shape %s: %s must be %s", s, cmp.Or(f.name, "it"), f.syntax())
		}
	}
	return key, nil
}

// split returns the values between the commas of text, without surrounding spaces and quotes.
func split(text string) (values []string, err error) {
	for more := true; more; {
		text = strings.TrimSpace(text)
		var value string
		if !strings.HasPrefix(text, `"`) {
			value, text, more = strings.Cut(text, ",")
			values = append(values, strings.TrimSpace(value))
			continue
		}
		// A quoted value can contain commas, so the search for the next comma starts after it.
		quoted, err := strconv.QuotedPrefix(text)
		var between string
		between, text, more = strings.Cut(text[len(quoted):], ",")
		if err != nil || strings.TrimSpace(between) != "" {
			return nil, errors.New("has a field that starts with a quote, but is not one quoted Go string")
		}
		value, _ = strconv.Unquote(quoted) // QuotedPrefix has validated it
		values = append(values, value)
	}
	return values, nil
}

// append appends the encoding of a field's value. The result is arbitrary if ok is false.
func (f field) append(key []byte, value string) (_ []byte, ok bool) {
	switch f.kind {
	case kindString:
		return AppendString(key, []byte(value)), true
	case kindSigned:
		n, err := strconv.ParseInt(value, 10, 8*f.size)
		return appendBigEndian(key, uint64(n)+signBit(f.size), f.size), err == nil
	case kindUnsigned:
		n, err := strconv.ParseUint(value, 10, 8*f.size)
		return appendBigEndian(key, n, f.size), err == nil
	case kindFloat:
		n, err := strconv.ParseFloat(value, 8*f.size)
		key, invalid := AppendFloat(key, n, f.size)
		return key, err == nil && invalid == nil
	case kindTime:
		t, err := time.Parse(time.RFC3339Nano, value)
		if err != nil {
			t, err = time.Parse(time.DateOnly, value)
		}
		key = appendBigEndian(key, uint64(t.Unix())+signBit(8), 8)
		return appendBigEndian(key, uint64(t.Nanosecond()), 4), err == nil
	}
	b, err := hex.DecodeString(strings.ReplaceAll(value, "-", "")) // a UUID has hyphens
	return append(key, b...), err == nil && len(b) == f.size
}

// syntax describes the values that append accepts. It accepts any string.
func (f field) syntax() string {
	switch f.kind {
	case kindFloat:
		return "a decimal number in the range of " + f.typ
	case kindTime:
		return "a time such as 2026-01-31T12:00:00Z, or a date"
	case kindArray:
		return fmt.Sprintf("%d bytes in hexadecimal", f.size)
	}
	return "a decimal integer in the range of " + f.typ
}

// signBit is added to a signed integer of size bytes, so that negative numbers sort first.
func signBit(size int) uint64 { return 1 << (8*size - 1) }

func bigEndian(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

func appendBigEndian(b []byte, n uint64, size int) []byte {
	return append(b, binary.BigEndian.AppendUint64(nil, n)[8-size:]...)
}
