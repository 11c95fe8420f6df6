package leatschema

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"math"
	"unicode/utf8"
)

// jsonWriter builds the JSON of one payload. Every value adds to it, so its limit also bounds the work.
type jsonWriter struct {
	out     bytes.Buffer
	encoder *json.Encoder // writes to out
}

// raw marks a value that cannot be shown as its schema says.
type raw struct {
	Value  any    `json:"@raw"`
	Reason string `json:"@reason"`
}

// checkLimits returns an error if no further value may be written at a depth.
func (w *jsonWriter) checkLimits(depth int) error {
	switch {
	case depth > depthMax:
		return errTooDeep
	case w.out.Len() > jsonBytesMax:
		return errTooLarge
	}
	return nil
}

func (w *jsonWriter) write(v any) error {
	if w.encoder == nil {
		w.encoder = json.NewEncoder(&w.out)
		w.encoder.SetEscapeHTML(false)
	}
	if err := w.encoder.Encode(readable(v)); err != nil {
		return err
	}
	w.out.Truncate(w.out.Len() - len("\n"))
	return nil
}

// next begins an element of the open array or object.
func (w *jsonWriter) next() {
	if last := w.out.Bytes()[w.out.Len()-1]; last != '[' && last != '{' {
		w.out.WriteByte(',')
	}
}

// key begins a member of the open object.
func (w *jsonWriter) key(name string) {
	if !utf8.ValidString(name) {
		name = "@raw:" + base64.StdEncoding.EncodeToString([]byte(name))
	}
	w.next()
	_ = w.write(name) // a string always has an encoding
	w.out.WriteByte(':')
}

// readable replaces the values that encoding/json would reject or alter.
func readable(v any) any {
	switch v := v.(type) {
	case float32:
		return readableFloat(v)
	case float64:
		return readableFloat(v)
	case string:
		if !utf8.ValidString(v) {
			return raw{[]byte(v), "string is not UTF-8"}
		}
	case []byte:
		return base64.StdEncoding.EncodeToString(v) // nil would be null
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
