package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/recordbatch"
)

// decoderBytesMax bounds the input of a Decoder, whose result can be many times as large.
const decoderBytesMax = 1 << 20

// SchemaRegistry decodes the keys and values that Confluent's serializers write. Package leatschema implements it.
type SchemaRegistry interface {
	// Decode returns the JSON of the payload that follows a schema id. It is called concurrently, for each record
	// that a page reads, and must not modify or retain the payload. Pages show its error.
	Decode(ctx context.Context, id int32, payload []byte) ([]byte, error)
}

// WithSchemaRegistry shows and searches the keys and values in Confluent's framing as JSON. The caller closes the
// registry after the Console. Without a registry, pages show the schema id, and can read only JSON payloads.
func WithSchemaRegistry(r SchemaRegistry) Option { return func(c *Console) { c.formats.registry = r } }

// Decoder converts a key or value of 1 byte to 1 MiB to a Go value, which pages show and search as encoding/json
// encodes it. It is called concurrently, and owns its argument. After an error or a panic, pages show the bytes and the reason.
type Decoder func(b []byte) (any, error)

// DecoderOf returns the Decoder of a codec, such as a [leat.TupleCodec].
func DecoderOf[T any](codec leat.Codec[T]) Decoder {
	return func(b []byte) (any, error) { return codec.Decode(b) }
}

// WithDecoders sets the decoders of a topic's or table's keys and values. A decoder takes the place of the
// schema registry; nil leaves the keys or values as they are for other topics.
func WithDecoders(topic string, key, value Decoder) Option {
	return func(c *Console) {
		if c.formats.topics == nil {
			c.formats.topics = make(map[string]topicDecoders)
		}
		c.formats.topics[topic] = topicDecoders{key, value}
	}
}

// formats makes keys and values readable. It does not change after New.
type formats struct {
	registry SchemaRegistry // nil for none
	topics   map[string]topicDecoders
}

type topicDecoders struct{ key, value Decoder }

// readable is a record with its decoded key and value. It is valid as long as the record.
type readable struct {
	*recordbatch.Record
	key, value readablePart
}

func (f *formats) decode(ctx context.Context, d Decoder, b []byte) (out recordjson.Decoded) {
	if len(b) == 0 {
		return out
	}
	defer func() {
		if v := recover(); v != nil {
			out = recordjson.Decoded{Err: fmt.Errorf("decoder panicked: %v", v)}
		}
	}()
	if d == nil {
		return recordjson.Decode(ctx, f.registry, b)
	}
	out.JSON, out.Err = d.toJSON(b)
	return out
}

func (d Decoder) toJSON(b []byte) ([]byte, error) {
	if len(b) > decoderBytesMax {
		return nil, fmt.Errorf("larger than %s", bytesize.Format(decoderBytesMax))
	}
	v, err := d(bytes.Clone(b)) // b is part of a buffer that is reused
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSpace(text.Bytes()), nil
}

// row returns the record as the list shows it.
func (r *readable) row(partition int32) row {
	return row{partition, int64(r.Offset), time.UnixMilli(r.Timestamp), r.key.preview(newKeyPreview), r.value.preview(newPreview), r.NumHeaders}
}

// origin says how a key or value was decoded.
type origin struct {
	Decoded  bool
	SchemaID int32  // 0 for none
	Reason   string // why it was not decoded
}

func originOf(d recordjson.Decoded) origin {
	o := origin{Decoded: d.JSON != nil, SchemaID: d.SchemaID}
	if d.Err != nil {
		o.Reason = fmt.Sprintf("%.500s", d.Err) // a decoder's error may quote its input
	}
	return o
}

// preview returns the beginning of the form that pages show, with the size of the bytes.
func (p *readablePart) preview(of func([]byte) preview) preview {
	shown := p.shown()
	out := of(shown.Or(p.bytes))
	out.Bytes, out.origin = len(p.bytes), originOf(shown)
	return out
}

// undecoded returns the reason of the first row whose key or value was not decoded, or "".
func undecoded(rows []row) string {
	for _, r := range rows {
		if reason := cmp.Or(r.Value.Reason, r.Key.Reason); reason != "" {
			return reason
		}
	}
	return ""
}
