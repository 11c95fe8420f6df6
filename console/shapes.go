package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// shapes returns the shapes by which pages parse and show the keys and values of a topic.
func (c *Console) shapes(ctx context.Context, topic string) (adminclient.Shapes, error) {
	client, err := c.connect()
	if err != nil {
		return adminclient.Shapes{}, err
	}
	return adminclient.TopicShapes(ctx, client, topic, probeTimeout)
}

// parseValue returns the value that a form's field "value" stands for.
func (c *Console) parseValue(ctx context.Context, topic, text string) ([]byte, error) {
	shapes, err := c.shapes(ctx, topic)
	if err != nil {
		return nil, unavailable(err, "Nothing was changed: the value shape of topic %s is unknown.", topic)
	}
	value, err := shapes.Value.Key(text)
	if err != nil {
		return nil, invalid("value", "The value %v.", err)
	}
	return value, nil
}

// parseKey returns the key that a form's field "key" stands for. Only a tombstone may have a key that the table rejects.
func (c *Console) parseKey(ctx context.Context, topic, text string, tombstone bool) ([]byte, error) {
	shapes, err := c.shapes(ctx, topic)
	if err != nil {
		return nil, unavailable(err, "Nothing was changed: the key shape of topic %s is unknown.", topic)
	}
	shape := shapes.Key
	key, err := adminclient.ParseKey(shape, text)
	if err != nil {
		return nil, invalid("key", "The key %v.", err)
	}
	if shape.Check(key) != nil && !tombstone {
		return nil, invalid("key", "The key must have the shape %s.", shape)
	}
	if tombstone && shape.String() == keyshape.JSON && text != string(key) {
		return c.keyToDelete(ctx, topic, text, key)
	}
	return key, nil
}

// keyToDelete returns the JSON key as it was typed, if the topic is a table with a row under that spelling. Otherwise it returns key.
func (c *Console) keyToDelete(ctx context.Context, topic, text string, key []byte) ([]byte, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	row, err := adminclient.NewTable(client, topic, requestTimeout).Get(ctx, []byte(text))
	switch {
	case row != nil:
		return row.Key, nil
	case err != nil && !errors.Is(err, adminclient.ErrNotTable):
		return nil, unavailable(err, "Nothing was changed: the row could not be read from topic %s.", topic)
	}
	return key, nil
}

// recordReader makes the records of one request readable, and asks once for each topic's shapes. It is not
// safe for concurrent use.
type recordReader struct {
	console *Console
	shapes  map[string]askedShapes
}

var errShapeUnknown = errors.New("the shape is unknown because the brokers did not report it; reload the page")

type askedShapes struct {
	adminclient.Shapes
	err error
}

func (c *Console) newRecordReader() *recordReader {
	return &recordReader{c, make(map[string]askedShapes)}
}

func (rr *recordReader) ask(ctx context.Context, topic string) askedShapes {
	asked, known := rr.shapes[topic]
	if !known {
		asked.Shapes, asked.err = rr.console.shapes(ctx, topic)
		rr.shapes[topic] = asked
	}
	return asked
}

// read decodes a record. A dead letter has the shapes and decoders of the topic that it came from, unless its topic has a decoder.
func (rr *recordReader) read(ctx context.Context, topic string, r *recordbatch.Record) readable {
	from := topic
	for name, value := range r.AllHeaders() {
		_, known := rr.shapes[string(value)]
		if string(name) == leat.DeadLetterTopicHeader && (known || len(rr.shapes) < adminclient.ShapesMax) {
			from = string(value)
		}
	}
	own := rr.console.formats.topics[topic]
	keyTopic, valueTopic := from, from
	if own.key != nil {
		keyTopic = topic
	}
	if own.value != nil {
		valueTopic = topic
	}
	key, value := rr.key(ctx, keyTopic, r.Key), rr.value(ctx, valueTopic, r.Value)
	key.foreign, value.foreign = keyTopic != topic, valueTopic != topic
	return readable{r, key, value}
}

func (rr *recordReader) key(ctx context.Context, topic string, b []byte) readablePart {
	asked := rr.ask(ctx, topic)
	key := readablePart{bytes: b, shape: asked.Key}
	if b != nil && asked.Key.Converts() {
		key.text = []byte(asked.Key.Format(b))
	}
	return rr.decode(ctx, key, rr.console.formats.topics[topic].key, asked.err)
}

func (rr *recordReader) value(ctx context.Context, topic string, b []byte) readablePart {
	asked := rr.ask(ctx, topic)
	value := readablePart{bytes: b, shape: asked.Value, text: asked.ValueText(b)}
	return rr.decode(ctx, value, rr.console.formats.topics[topic].value, asked.err)
}

// decode completes a key or value. own is the program's decoder or nil, and unknown is why the shape is unknown.
func (rr *recordReader) decode(ctx context.Context, p readablePart, own Decoder, unknown error) readablePart {
	// A small integer starts like a schema id, so only the program's own decoder takes precedence over a shape.
	if own != nil || p.text == nil {
		p.Decoded = rr.console.formats.decode(ctx, own, p.bytes)
	}
	asBytes := p.bytes != nil && p.JSON == nil
	if asBytes && unknown != nil {
		p.Err = cmp.Or(p.Err, errShapeUnknown)
	}
	return p
}

// readablePart is a key or a value with its readable forms.
type readablePart struct {
	recordjson.Decoded
	bytes   []byte
	shape   keyshape.Shape
	text    []byte // by the shape; nil if it is shown as its bytes
	foreign bool   // the shape is that of another topic
}

// shown returns the form that pages show, in the place of decoded JSON.
func (p *readablePart) shown() recordjson.Decoded {
	d := p.Decoded
	if d.JSON == nil {
		d.JSON = p.text
	}
	return d
}

// typed returns what forms and leat produce convert to the same bytes.
func (p *readablePart) typed() []byte {
	if p.bytes == nil || p.foreign || !p.shape.Converts() {
		return p.bytes
	}
	return []byte(p.shape.Format(p.bytes))
}

// contains reports whether a search for text finds p. The bytes of a number would match unrelated digits.
func (p *readablePart) contains(text []byte) bool {
	if containsText(p.text, text) || containsText(p.JSON, text) {
		return true
	}
	if p.text == nil || p.shape.Check(p.bytes) != nil {
		return containsText(p.bytes, text)
	}
	typed, err := p.shape.Prefix(string(text)) // it may be spelled otherwise, like a UUID with hyphens
	return err == nil && bytes.HasPrefix(p.bytes, typed)
}

// isKey reports whether p is exactly the key that a user has typed, by its shape or as it is decoded.
func (p *readablePart) isKey(text string) bool {
	return adminclient.IsKey(p.shape, p.bytes, text) || adminclient.IsKey(keyshape.Shape{}, p.JSON, text)
}

// hasField reports whether p is a tuple or JSON with the field that a filter names.
func (p *readablePart) hasField(f *filter) bool {
	return p.shape.HasField(p.bytes, f.Name, f.Text) || f.matchJSON(p.Or(p.bytes))
}
