package recordjson

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"
)

// Confluent's serializers frame keys and values like this:
//
//	0x00, schema id (int32, big-endian), payload
//
// Other data can start with a zero byte too, such as any small big-endian integer. Bytes are therefore known
// to be framed only if their payload is JSON, or if a registry decodes it.
const (
	headerBytes = 5
	// likelyIDMax is the highest id that is reported without confirmation. Registries count up from 1 or 100,001.
	likelyIDMax = 1<<24 - 1
)

var errNoRegistry = errors.New("no schema registry is set")

// Registry converts a payload to JSON.
type Registry interface {
	Decode(ctx context.Context, id int32, payload []byte) ([]byte, error)
}

// Decoded is the readable form of a key or value. It is zero for bytes that need no decoding.
type Decoded struct {
	SchemaID int32  // 0 for none; a guess if Err is set
	JSON     []byte // valid JSON, which may alias the input; nil if Err is set
	Err      error
}

// Or returns the JSON, or else the bytes that were not decoded.
func (d Decoded) Or(b []byte) []byte {
	if d.JSON != nil {
		return d.JSON
	}
	return b
}

// Decode decodes b if it is framed. The registry may be nil.
func Decode(ctx context.Context, registry Registry, b []byte) Decoded {
	if len(b) < headerBytes || b[0] != 0 {
		return Decoded{}
	}
	id, payload := int32(binary.BigEndian.Uint32(b[1:])), b[headerBytes:]
	if id <= 0 {
		return Decoded{}
	}
	err := errNoRegistry
	if registry != nil {
		var text []byte
		text, err = registry.Decode(ctx, id, payload)
		if err == nil {
			if isJSON(text) {
				return Decoded{SchemaID: id, JSON: text}
			}
			err = errors.New("the decoded payload is not valid JSON")
		}
	}
	if len(b) == 8 || id > likelyIDMax { // eight bytes are more often an int64
		return Decoded{}
	}
	if start := bytes.TrimLeft(payload, " \t\r\n"); len(start) > 0 && (start[0] == '{' || start[0] == '[') && isJSON(payload) {
		return Decoded{SchemaID: id, JSON: payload}
	}
	return Decoded{SchemaID: id, Err: fmt.Errorf("may be in Confluent's framing with schema id %d: %w", id, err)}
}

func isJSON(b []byte) bool { return json.Valid(b) && utf8.Valid(b) }
