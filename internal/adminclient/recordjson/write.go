package recordjson

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// pieceBytes is how much of a key, value or header is escaped at a time. Escaping multiplies the
// size by up to six, and the result fits in the default buffer of a bufio.Writer.
const pieceBytes = 512

// Write writes a record as a line of JSON, in the form of Record, and escaped as by Escape. It uses
// little memory regardless of the record's size.
func Write(w *bufio.Writer, r *kgo.Record) error {
	return WriteDecoded(w, r, Decoded{}, Decoded{})
}

// WriteDecoded is Write with further fields for a decoded key or value, which Parse rejects.
func WriteDecoded(w *bufio.Writer, r *kgo.Record, key, value Decoded) error {
	return WriteRow(w, r, key, value, "", "")
}

// WriteRow is WriteDecoded with the fields key_text and value_text, unless they are empty.
func WriteRow(out *bufio.Writer, r *kgo.Record, key, value Decoded, keyText, valueText string) error {
	var decoded string
	if key.SchemaID != 0 || value.SchemaID != 0 {
		var b bytes.Buffer
		if err := errors.Join(appendDecoded(&b, "key", key), appendDecoded(&b, "value", value)); err != nil {
			return err
		}
		decoded = Escape(b.String(), "")
	}
	w := lineWriter{out}
	w.raw("{")
	if r.Topic != "" {
		w.raw(`"topic":`)
		w.text([]byte(r.Topic))
		w.raw(",")
	}
	b := strconv.AppendInt(append(out.AvailableBuffer(), `"partition":`...), int64(r.Partition), 10)
	b = strconv.AppendInt(append(b, `,"offset":`...), r.Offset, 10)
	b = r.Timestamp.UTC().AppendFormat(append(b, `,"timestamp":"`...), time.RFC3339Nano)
	_, _ = out.Write(append(b, `",`...))
	if keyText != "" {
		w.raw(`"key_text":`)
		w.text([]byte(keyText))
		w.raw(",")
	}
	if valueText != "" {
		w.raw(`"value_text":`)
		w.text([]byte(valueText))
		w.raw(",")
	}
	w.raw(decoded)
	return w.content(r, true)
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
	w := lineWriter{bufio.NewWriter(b)}
	w.raw("{")
	err := w.content(r, len(r.Headers) > 0)
	if err == nil {
		err = w.out.Flush()
	}
	return b.Bytes(), err
}

// lineWriter writes the parts of a line. A bufio.Writer keeps its first error, so only the last
// write of a line is checked.
type lineWriter struct{ out *bufio.Writer }

// content writes the rest of a line.
func (w lineWriter) content(r *kgo.Record, withHeaders bool) error {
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
	_, err := w.out.WriteString("}\n")
	return err
}

func (w lineWriter) raw(s string) { _, _ = w.out.WriteString(s) }

// field writes b as text, or in the _base64 field if it is not valid UTF-8.
func (w lineWriter) field(name string, b []byte) {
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
func (w lineWriter) text(b []byte) {
	w.raw(`"`)
	for len(b) > 0 {
		n := min(len(b), pieceBytes)
		for n < min(len(b), pieceBytes+utf8.UTFMax) && !utf8.RuneStart(b[n]) {
			n++
		}
		if w.out.Available() < 6*n+len(`""`) {
			_ = w.out.Flush()
		}
		quoted, _ := jsontext.AppendQuote(w.out.AvailableBuffer(), b[:n]) // invalid UTF-8 in a header's key becomes U+FFFD
		encoded := quoted[1 : len(quoted)-1]
		if slices.Max(encoded) > '~' { // the controls below that are escaped already
			encoded = []byte(Escape(string(encoded), ""))
		}
		_, _ = w.out.Write(encoded)
		b = b[n:]
	}
	w.raw(`"`)
}
