// Package recordjson encodes a record as a line of JSON. leat consume --json prints this format,
// leat produce --input json reads it, and the console uses it in commands that produce a record
// again.
package recordjson

import (
	"bytes"
	"cmp"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/table/keyshape"
)

// Record is the JSON form of a record. Bytes that are not valid UTF-8 go in the field that ends in
// _base64.
type Record struct {
	Topic       string     `json:"topic,omitempty"`
	Partition   *int32     `json:"partition,omitempty"`
	Offset      *int64     `json:"offset,omitempty"`
	Timestamp   *time.Time `json:"timestamp,omitempty"`
	KeyText     string     `json:"key_text,omitempty"` // by the topic's key shape
	Key         *string    `json:"key"`                // null means no key
	KeyBase64   []byte     `json:"key_base64,omitempty"`
	ValueText   string     `json:"value_text,omitempty"` // by the topic's value shape
	Value       *string    `json:"value"`                // null is a tombstone
	ValueBase64 []byte     `json:"value_base64,omitempty"`
	Headers     []Header   `json:"headers,omitzero"`
}

// Header is a record header.
type Header struct {
	Key         string  `json:"key"`
	Value       *string `json:"value"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
}

// bytesOf returns the bytes of a field that is given as text or as base64.
func bytesOf(text *string, base64 []byte, field string) ([]byte, error) {
	switch {
	case text != nil && base64 != nil:
		return nil, fmt.Errorf("has both %s and %s_base64", field, field)
	case text != nil:
		return []byte(*text), nil
	}
	return base64, nil
}

// shapedBytes returns the bytes of the field key or value, given the text of its _text field. plain has the bytes if it stands
// beside that text, or has a control character, which the text of a shape never has. Otherwise a user has typed it.
func shapedBytes(shape keyshape.Shape, text string, plain *string, base64 []byte, field string) ([]byte, error) {
	given, err := bytesOf(plain, base64, field)
	switch {
	case err != nil, given != nil && !shape.Converts():
		return given, err
	case text != "":
	case plain != nil && !strings.ContainsFunc(*plain, unicode.IsControl):
		text, given = *plain, nil
	default:
		return given, nil
	}
	b, err := shape.Key(text)
	if err != nil {
		return nil, fmt.Errorf("has the %s %.100q, which %w", field, text, err)
	}
	if given != nil && !bytes.Equal(given, b) {
		return nil, fmt.Errorf("has a %s_text that is another %[1]s than its %[1]s or %[1]s_base64; remove one of them", field)
	}
	return b, nil
}

// Parse parses a line of JSON. A missing partition becomes -1, and only a missing timestamp is zero.
// Topic and offset are ignored. The value is required, so that only an explicit null is a tombstone.
func Parse(line []byte) (*kgo.Record, error) {
	return ParseRow(line, keyshape.Shape{}, keyshape.Shape{})
}

// ParseRow is Parse for a topic with a key shape and a value shape.
func ParseRow(line []byte, keyShape, valueShape keyshape.Shape) (*kgo.Record, error) {
	var j struct {
		Record
		Timestamp *timestamp `json:"timestamp"`
		Value     value      `json:"value"`
	}
	switch start := bytes.TrimSpace(line); {
	case !utf8.Valid(line):
		return nil, errors.New("is not UTF-8; use key_base64 and value_base64 for binary data")
	case bytes.HasPrefix(start, []byte("[")):
		return nil, errors.New("starts a JSON array; write one object on each line, as jq -c '.[]' does")
	case !bytes.HasPrefix(start, []byte("{")):
		return nil, errors.New(`is not a JSON object, such as {"key":"ada","value":"lamp"}`)
	}
	if err := json.Unmarshal(line, &j, parseOptions); err != nil {
		return nil, explain(err)
	}
	r := &kgo.Record{Partition: -1}
	var err error
	r.Key, err = shapedBytes(keyShape, j.KeyText, j.Key, j.KeyBase64, "key")
	if err != nil {
		return nil, err
	}
	r.Value, err = shapedBytes(valueShape, j.ValueText, j.Value.text, j.ValueBase64, "value")
	if err != nil {
		return nil, err
	}
	for _, h := range j.Headers {
		v, err := bytesOf(h.Value, h.ValueBase64, "value")
		if err != nil {
			return nil, fmt.Errorf("header %q: %w", h.Key, err)
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: v})
	}
	if j.Partition != nil {
		if *j.Partition < 0 {
			return nil, fmt.Errorf("partition %d must not be negative", *j.Partition)
		}
		r.Partition = *j.Partition
	}
	if j.Timestamp != nil {
		r.Timestamp = j.Timestamp.Time
		if r.Timestamp.IsZero() {
			// Go and .NET write 0001-01-01T00:00:00Z for an unset time. It must not look like a missing
			// timestamp, which becomes the current time. This is the same millisecond.
			r.Timestamp = r.Timestamp.Add(time.Nanosecond)
		}
	}
	if r.Value == nil && !j.Value.given {
		return nil, errors.New(`has no value or value_base64; for a tombstone, write "value":null`)
	}
	return r, nil
}

// parseOptions match names as encoding/json does, and accept line breaks in base64. Package json rejects duplicate names, and
// unpaired surrogates, which would make different keys collide.
var parseOptions = json.JoinOptions(json.RejectUnknownMembers(true), json.MatchCaseInsensitiveNames(true),
	jsonv1.MatchCaseSensitiveDelimiter(true), jsonv1.ParseBytesWithLooseRFC4648(true))

var surrogate = regexp.MustCompile(`\\u[0-9A-Fa-f]{4}`)

// explain returns the message for a line that package json has rejected.
func explain(err error) error {
	var field string
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		field, err = e.JSONPointer.LastToken(), e.Err
	} else if e, ok := errors.AsType[*json.SemanticError](err); ok {
		field, err = e.JSONPointer.LastToken(), cmp.Or(e.Err, fmt.Errorf("must have the type %v", e.GoType))
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("ends inside a JSON object, which is pretty-printed or truncated; write one object on each line, as jq -c . does")
	case strings.HasSuffix(err.Error(), "after top-level value"):
		return errors.New("has more than one JSON value, or other text after its object; write one object on each line")
	case strings.HasPrefix(err.Error(), "invalid surrogate pair"):
		escape := surrogate.FindString(err.Error())
		return fmt.Errorf("has the unpaired surrogate %s; use key_base64 and value_base64 for binary data", escape)
	case errors.Is(err, json.ErrUnknownName):
		err = fmt.Errorf("unknown field %q", field)
	case errors.Is(err, jsontext.ErrDuplicateName):
		err = fmt.Errorf("%s appears twice", field)
	case field != "":
		err = fmt.Errorf("%s %w", field, err)
	}
	return fmt.Errorf("is not a valid JSON record: %w", err)
}

// value tells a null value from a missing one.
type value struct {
	text  *string
	given bool
}

func (v *value) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	token, err := dec.ReadToken()
	switch {
	case err != nil:
		return err
	case token.Kind() == '"':
		v.text = new(token.String())
	case token.Kind() != 'n':
		return errors.New("must be a string or null")
	}
	v.given = true
	return nil
}

// timestamp reads RFC 3339 with all the separators that section 5.6 allows: T, t or a space
// between date and time, and Z or z.
type timestamp struct{ time.Time }

func (t *timestamp) UnmarshalJSON(b []byte) error {
	const separator = len(`"2006-01-02`)
	text := bytes.ToUpper(b)
	if len(text) > separator && text[separator] == ' ' {
		text[separator] = 'T'
	}
	if err := t.Time.UnmarshalJSON(text); err != nil { // its text shows Go's layout
		return fmt.Errorf(`%.50s must be an RFC 3339 time with a zone, such as "2026-01-31T12:00:00Z"`, b)
	}
	return nil
}
