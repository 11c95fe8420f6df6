package console

import (
	"bytes"
	"context"
	"errors"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// keyShape returns the shape by which pages parse and show the keys of a topic.
func (c *Console) keyShape(ctx context.Context, topic string) (keyshape.Shape, error) {
	client, err := c.connect()
	if err != nil {
		return keyshape.Shape{}, err
	}
	return adminclient.KeyShape(ctx, client, topic, probeTimeout)
}

// parseKey returns the key that a form's field "key" stands for. Only a tombstone may have a key that the table rejects.
func (c *Console) parseKey(ctx context.Context, topic, text string, tombstone bool) ([]byte, error) {
	shape, err := c.keyShape(ctx, topic)
	if err != nil {
		return nil, unavailable(err, "Nothing was changed: the key shape of topic %s is unknown.", topic)
	}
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

// recordReader makes the records of one request readable, and asks once for each topic's key shape. It is not
// safe for concurrent use.
type recordReader struct {
	console *Console
	shapes  map[string]askedShape
}

type askedShape struct {
	shape keyshape.Shape
	err   error
}

func (c *Console) newRecordReader() *recordReader {
	return &recordReader{c, make(map[string]askedShape)}
}

// read decodes a record. The key of a dead letter has the shape of the topic that it came from.
func (rr *recordReader) read(ctx context.Context, topic string, r *recordbatch.Record) readable {
	f := &rr.console.formats
	from := topic
	for name, value := range r.AllHeaders() {
		_, known := rr.shapes[string(value)]
		if string(name) == leat.DeadLetterTopicHeader && f.topics[topic].key == nil && (known || len(rr.shapes) < adminclient.KeyShapesMax) {
			from = string(value)
		}
	}
	key := rr.key(ctx, from, r.Key)
	key.foreign = from != topic
	return readable{r, key, f.decode(ctx, f.topics[topic].value, r.Value)}
}

func (rr *recordReader) key(ctx context.Context, topic string, b []byte) readableKey {
	asked, known := rr.shapes[topic]
	if !known && b != nil {
		asked.shape, asked.err = rr.console.keyShape(ctx, topic)
		rr.shapes[topic] = asked
	}
	key, f := readableKey{bytes: b}, &rr.console.formats
	if b != nil && asked.shape.Converts() {
		key.shape, key.text = asked.shape, []byte(asked.shape.Format(b))
	}
	// A small integer starts like a schema id, so only the program's own decoder takes precedence over a shape.
	if own := f.topics[topic].key; own != nil || key.text == nil {
		key.Decoded = f.decode(ctx, own, b)
	}
	if b != nil && key.JSON == nil && key.Err == nil {
		key.Err = asked.err
	}
	return key
}

// readableKey is a key with its readable forms.
type readableKey struct {
	recordjson.Decoded
	bytes   []byte
	shape   keyshape.Shape
	text    []byte // by the shape; nil if none converts the key
	foreign bool   // the shape is that of another topic
}

// shown returns the form that pages show, as JSON does for a value.
func (k *readableKey) shown() recordjson.Decoded {
	d := k.Decoded
	if d.JSON == nil {
		d.JSON = k.text
	}
	return d
}

// contains reports whether a search for text finds the key. The bytes of a number would match unrelated digits.
func (k *readableKey) contains(text []byte) bool {
	if k.text == nil || k.shape.Check(k.bytes) != nil {
		return containsText(k.bytes, k.Decoded, text) || bytes.Contains(k.text, text)
	}
	typed, err := k.shape.Prefix(string(text)) // it may be spelled otherwise, like a UUID with hyphens
	return containsText(k.text, k.Decoded, text) || err == nil && bytes.HasPrefix(k.bytes, typed)
}
