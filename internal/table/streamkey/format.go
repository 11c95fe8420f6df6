package streamkey

import (
	"bytes"
	"errors"
	"strings"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// shapeSuffix ends the key shape of a table with streams.
const shapeSuffix = ", Version int64, LeatRoute [7]byte)"

// IsShape reports whether a table with the given key shape has streams.
func IsShape(shape string) bool { return strings.HasSuffix(shape, shapeSuffix) }

// Format converts between the encoded keys of streams and the keys of a table's rows.
type Format struct {
	// Shape is the key shape of the table.
	Shape string
	// isText is set if a stream's key is stored as one string. The route and the marker then depend on that string without
	// its escapes, whichever codec has written it.
	isText bool
	// escapes is set if the codec leaves those escapes to the Format.
	escapes bool
}

// NewFormat returns the format for a key codec with the given shape, which may be "".
func NewFormat(codecShape string) Format {
	parsed, _ := keyshape.Parse(codecShape)
	if !parsed.Converts() {
		return Format{Shape: "(Key " + keyshape.String + shapeSuffix, isText: true, escapes: true}
	}
	fields, isTuple := strings.CutSuffix(codecShape, ")")
	if !isTuple {
		fields = "(Key " + codecShape
	}
	isText := !strings.Contains(fields, ",") && strings.HasSuffix(fields, " "+keyshape.String)
	return Format{Shape: fields + shapeSuffix, isText: isText}
}

// FormatOf returns the format of a table for a reader without its codec, and the shape of the stream keys that it takes. IsShape
// must hold for tableShape.
func FormatOf(tableShape string) (Format, keyshape.Shape) {
	tuple := strings.TrimSuffix(tableShape, shapeSuffix) + ")"
	f := NewFormat(tuple)
	if f.isText {
		f.escapes, tuple = true, keyshape.String
	}
	streamShape, _ := keyshape.Parse(tuple)
	return f, streamShape
}

// Stream returns the stream with an encoded key, which it may retain.
func (f Format) Stream(key []byte) Stream {
	s := Stream{prefix: key, name: key}
	if f.escapes {
		s.prefix = keyshape.AppendString(nil, key)
	} else if f.isText {
		s.name, _ = keyshape.ParseString(key)
	}
	s.hash = recordbatch.HashKey(s.name)
	return s
}

var errNoEvent = errors.New("the key is not that of an event")

// Split returns the encoded key of an event's stream, and the event's version. It may alias row.
func (f Format) Split(row []byte) (key []byte, version int64, _ error) {
	version = Version(row)
	if version < 1 {
		return nil, 0, errNoEvent
	}
	key = Prefix(row)
	if !f.escapes {
		return key, version, nil
	}
	key, ok := keyshape.ParseString(key)
	if !ok {
		return nil, 0, errNoEvent
	}
	return key, version, nil
}

// BelongsTo reports whether row is the key of an event in the stream with an encoded key. It needs no Format: another key would
// have to match in its route.
func BelongsTo(row, key []byte) bool {
	version := Version(row)
	if version < 1 {
		return false
	}
	for _, f := range []Format{{}, {isText: true}, {isText: true, escapes: true}} {
		if bytes.Equal(f.Stream(key).Key(version), row) {
			return true
		}
	}
	return false
}
