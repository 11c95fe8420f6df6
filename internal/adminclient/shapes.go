package adminclient

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// ShapesMax bounds the topics whose shapes a reader asks for because dead letters name them.
const ShapesMax = 100

// Shapes says how users type and see the keys and values of a topic. A shape is zero if the topic has none that this
// version knows, or if the broker is too old to report it.
type Shapes struct {
	Key, Value keyshape.Shape
	Notice     string // see tableapi.Layout
	Aggregate  bool   // see tableapi.Layout
	placed     bool   // see tableapi.Layout
}

func shapesOf(l tableapi.Layout) Shapes {
	key, _ := keyshape.Parse(l.KeyShape)
	value, _ := keyshape.Parse(l.ValueShape)
	return Shapes{key, value, l.Notice, l.Aggregate, l.Placed}
}

// TopicShapes returns the shapes of any topic. They are zero if the brokers have no tables, or if the client may
// neither read nor write the topic.
func TopicShapes(ctx context.Context, client *kgo.Client, topic string, timeout time.Duration) (shapes Shapes, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	table := NewTable(client, topic, timeout)
	broker, err := liveBroker(ctx, client)
	if err == nil {
		var page tableapi.Page
		page, err = table.ask(ctx, broker, tableapi.Request{Op: tableapi.Check})
		shapes = shapesOf(page.Layout)
	}
	if isTransient(err) { // tries all brokers until the timeout
		shapes, err = table.Shapes(ctx)
	}
	hasNone := errors.Is(err, ErrNotTable) || errors.Is(err, ErrNoTables) || errors.Is(err, kerr.UnsupportedVersion) ||
		errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.InvalidTopicException) || errors.Is(err, kerr.TopicAuthorizationFailed)
	if err == nil || hasNone || LacksAPI(ctx, broker, kmsg.DescribeProducers) {
		return shapes, nil
	}
	return shapes, fmt.Errorf("reading the key and value shapes of topic %q failed: %w", topic, err)
}

// HasStreams reports whether the topic has event streams.
func (s Shapes) HasStreams() bool { return streamkey.IsShape(s.Key.String()) }

// CheckKey returns an error, worded to follow the text, unless IsKey can hold for a text.
func (s Shapes) CheckKey(text string) error {
	_, err := s.Key.Key(text)
	if err != nil && s.HasStreams() {
		_, _, err = parseStreamKey(s.Key, text)
	}
	return err
}

// ValueText returns the text that a user sees for a value, or nil if that is the value itself.
//
// A value need not have the shape: a program may have changed its codec. Such a value is shown as it is, unless it would pass
// for one with the shape, as the two bytes of the text 13 would. It then appears as 0x3133.
func (s Shapes) ValueText(value []byte) []byte {
	if value == nil || !s.Value.Converts() {
		return nil
	}
	if s.Value.Check(value) != nil {
		if _, err := s.Value.Key(string(value)); err != nil {
			return nil
		}
	}
	return []byte(s.Value.Format(value))
}

// IsKey reports whether key is the one that a user has typed as text. JSON may differ in its spacing and escapes. The key
// of a stream stands for the keys of all its events.
func IsKey(shape keyshape.Shape, key []byte, text string) bool {
	if streamkey.IsShape(shape.String()) {
		_, stream, err := parseStreamKey(shape, text)
		if err == nil && streamkey.BelongsTo(key, stream) {
			return true
		}
	}
	typed, err := shape.Key(text)
	if key == nil || err != nil {
		return false
	}
	if isJSONKey(shape, text) {
		return bytes.Equal(minimalJSON(key), minimalJSON(typed))
	}
	return bytes.Equal(key, typed)
}

// parseStreamKey returns the format of a table with streams, and the encoded key of the stream that a user has typed.
func parseStreamKey(table keyshape.Shape, text string) (streamkey.Format, []byte, error) {
	format, shape := streamkey.FormatOf(table.String())
	key, err := shape.Key(text)
	return format, key, err
}

// StreamOf returns the key of an event's stream as a user types it, and the event's version. The version is 0 for any other record.
func StreamOf(table keyshape.Shape, row []byte) (text string, version int64) {
	if !streamkey.IsShape(table.String()) {
		return "", 0
	}
	format, shape := streamkey.FormatOf(table.String())
	key, version, err := format.Split(row)
	if err != nil {
		return "", 0
	}
	return shape.Format(key), version
}

// isJSONKey reports whether text is a key with several spellings. Without a shape, any client may have written JSON.
func isJSONKey(shape keyshape.Shape, text string) bool {
	mayBeJSON := shape.String() == keyshape.JSON || shape.String() == ""
	return mayBeJSON && strings.ContainsAny(text, `"[{`)
}

// minimalJSON returns a copy of b without optional spaces and escapes.
func minimalJSON(b []byte) []byte {
	v := jsontext.Value(b).Clone()
	_ = v.Format() // it leaves other text than JSON as it is
	return v
}

// KeyPartition returns the only one of a topic's partitions that can have records for which IsKey holds, if that is known.
//
// It is known only for a table, which rejects a key in another partition. Any other topic can have a key anywhere: a
// producer may name the partition or hash in its own way, as librdkafka does by default, and the topic may have grown.
func (s Shapes) KeyPartition(text string, partitions int) (_ int32, known bool) {
	key, err := s.Key.Key(text)
	if s.HasStreams() {
		format, stream, streamErr := parseStreamKey(s.Key, text)
		if err == nil && streamErr == nil { // a text such as 0x2a may name a stream or one record
			return 0, false
		}
		if streamErr == nil {
			key, err = format.Stream(stream).Key(1), nil
		}
	}
	if err != nil || !s.placed || isJSONKey(s.Key, text) {
		return 0, false
	}
	return recordbatch.KeyPartition(key, int32(partitions)), true
}
