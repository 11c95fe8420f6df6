package recordjson

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// pieceBytes is how much of a key, value or header is escaped at a time. Escaping multiplies the
// size by up to six.
const pieceBytes = 32 << 10

// Write writes a record as a line of JSON, in the form of Record, and escaped as by Escape. It uses
// little memory regardless of the record's size.
func Write(w *bufio.Writer, r *kgo.Record) error {
	return WriteDecoded(w, r, Decoded{}, Decoded{})
}

// WriteDecoded is Write with further fields for a decoded key or value, which Parse rejects.
func WriteDecoded(w *bufio.Writer, r *kgo.Record, key, value Decoded) error {
	return WriteRow(w, r, key, value, "")
}

// WriteRow is WriteDecoded with the field key_text, unless keyText is empty.
func WriteRow(w *bufio.Writer, r *kgo.Record, key, value Decoded, keyText string) error {
	place, err := json.Marshal(Record{Topic: r.Topic, Partition: &r.Partition, Offset: &r.Offset})
	if err != nil {
		return err
	}
	start := bytes.NewBuffer(bytes.TrimSuffix(place, []byte(`"key":null,"value":null}`)))
	// Package json rejects a year above 9999, which a record can have.
	start.WriteString(`"timestamp":"` + r.Timestamp.UTC().Format(time.RFC3339Nano) + `",`)
	if keyText != "" {
		quoted, _ := json.Marshal(keyText) // a string always encodes
		fmt.Fprintf(start, `"key_text":%s,`, quoted)
	}
	if err := errors.Join(appendDecoded(start, "key", key), appendDecoded(start, "value", value)); err != nil {
		return err
	}
	return writeLine(w, start.String(), r, true)
}

// appendDecoded appends the fields of a framed key or value, each followed by a comma.
func appendDecoded(to *bytes.Buffer, name string, d Decoded) (err error) {
	if d.SchemaID == 0 {
		return nil
	}
	text, field := d.JSON, "decoded"
	if d.Err != nil {
		field = "error"
		text, err = json.Marshal(d.Err.Error())
		if err != nil {
			return err
		}
	}
	fmt.Fprintf(to, `"%s_schema_id":%d,"%[1]s_%[3]s":`, name, d.SchemaID, field)
	err = json.Compact(to, text)
	to.WriteByte(',')
	return err
}

// AppendContent appends a record as Write writes it, without topic, partition, offset and timestamp.
func AppendContent(to []byte, r *kgo.Record) ([]byte, error) {
	b := bytes.NewBuffer(to)
	w := bufio.NewWriter(b)
	err := writeLine(w, "{", r, len(r.Headers) > 0)
	if err == nil {
		err = w.Flush()
	}
	return b.Bytes(), err
}

// lineWriter writes the parts of a line. A bufio.Writer keeps its first error, so only the last
// write of a line is checked.
type lineWriter struct {
	out   *bufio.Writer
	piece bytes.Buffer
	enc   *json.Encoder // writes to piece
}

func writeLine(out *bufio.Writer, start string, r *kgo.Record, withHeaders bool) error {
	w := &lineWriter{out: out}
	w.enc = json.NewEncoder(&w.piece)
	w.enc.SetEscapeHTML(false)
	w.raw(Escape(start, ""))
	w.field("key", r.Key)
	w.raw(",")
	w.field("value", r.Value)
	if withHeaders {
		w.raw(`,"headers":[`)
		for i, h := range r.Headers {
			if i > 0 {
				w.raw(",")
			}
			w.raw(`{"key":`)
			w.text([]byte(h.Key))
			w.raw(",")
			w.field("value", h.Value)
			w.raw("}")
		}
		w.raw("]")
	}
	_, err := out.WriteString("}\n")
	return err
}

func (w *lineWriter) raw(s string) { _, _ = w.out.WriteString(s) }

// field writes b as text, or in the _base64 field if it is not valid UTF-8.
func (w *lineWriter) field(name string, b []byte) {
	w.raw(`"` + name + `":`)
	switch {
	case b == nil:
		w.raw("null")
	case utf8.Valid(b):
		w.text(b)
	default:
		w.raw(`null,"` + name + `_base64":"`)
		enc := base64.NewEncoder(base64.StdEncoding, w.out)
		_, _ = enc.Write(b)
		_ = enc.Close()
		w.raw(`"`)
	}
}

// text writes a JSON string.
func (w *lineWriter) text(b []byte) {
	w.raw(`"`)
	for len(b) > 0 {
		n := min(len(b), pieceBytes)
		for n < min(len(b), pieceBytes+utf8.UTFMax) && !utf8.RuneStart(b[n]) {
			n++
		}
		w.piece.Reset()
		_ = w.enc.Encode(string(b[:n])) // encoding a string to a bytes.Buffer cannot fail
		encoded := w.piece.Bytes()[1 : w.piece.Len()-len("\"\n")]
		if slices.Max(encoded) > '~' { // the encoder has escaped the controls below that
			encoded = []byte(Escape(string(encoded), ""))
		}
		_, _ = w.out.Write(encoded)
		b = b[n:]
	}
	w.raw(`"`)
}
