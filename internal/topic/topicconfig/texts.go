package topicconfig

import (
	"encoding/json"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Texts holds topic properties verbatim as Kafka clients set them, because declarative config
// tools compare what they wrote with what they read back. It covers properties without a field, and
// values that their field would format differently, such as "delete,compact". It is a JSON object,
// or empty, so that Config stays comparable.
type Texts string

func (t Texts) all() (texts map[string]string) {
	if t != "" {
		_ = json.Unmarshal([]byte(t), &texts) // always the output of textsOf
	}
	return texts
}

func textsOf(texts map[string]string) Texts {
	if len(texts) == 0 {
		return ""
	}
	b, _ := json.Marshal(texts) // strings always encode
	return Texts(b)
}

// with returns t with the property set to text, or removed if text is nil.
func (t Texts) with(name string, text *string) Texts {
	all := t.all()
	if _, ok := all[name]; !ok && text == nil {
		return t
	}
	if all == nil {
		all = make(map[string]string)
	}
	if text == nil {
		delete(all, name)
	} else {
		all[name] = *text
	}
	return textsOf(all)
}

// SetKafkaProperty is SetProperty for Kafka clients, which cannot be adapted to leat. It accepts
// every Kafka topic property, except values that would promise behavior that leat lacks.
func (c *Config) SetKafkaProperty(name, value string) error {
	known := properties.Topic(name)
	if known != nil && known.Text {
		if rule := known.Check(value); rule != "" {
			return &engine.ConfigError{Property: name, Value: value, Rule: rule}
		}
		text := known.Normal(value)
		c.Texts = c.Texts.with(name, &text)
		return nil
	}
	if err := c.SetProperty(name, value); err != nil {
		return err
	}
	p, err := find(name, value)
	if err != nil {
		return err
	}
	if text := known.Normal(value); text != known.Normal(p.show(c)) || p.keepsZero && text == p.show(&Config{}) {
		c.Texts = c.Texts.with(name, &text)
	} else {
		c.Texts = c.Texts.with(name, nil)
	}
	return nil
}

// ResetKafkaProperty is ResetProperty for Kafka clients. As in Kafka, resetting a property that is
// not set succeeds; kafka-reassign-partitions ends with such a request.
func (c *Config) ResetKafkaProperty(name string) error {
	c.Texts = c.Texts.with(name, nil)
	if !HasField(name) {
		return nil
	}
	return c.ResetProperty(name)
}

// ResetAll makes all properties inherit.
func (c *Config) ResetAll() {
	c.Texts = ""
	for i := range fields {
		fields[i].inherit(c, nil)
	}
}

// Written returns the properties that c sets, in their original spelling. The caller owns the map.
func (c *Config) Written() map[string]string {
	set, texts := c.Given(), c.Texts.all()
	for name, value := range set {
		known := properties.Topic(name)
		set[name] = known.Normal(value)
		if text, ok := texts[name]; ok {
			// The program may have changed the field since.
			p, _ := find(name, text)
			if then := (Config{}); p.set(&then, text) && p.show(&then) == value {
				set[name] = text
			}
		}
		delete(texts, name)
	}
	for name, text := range texts {
		if p, err := find(name, text); err != nil || p.keepsZero && text == p.show(c) {
			set[name] = text
		}
	}
	return set
}

// KeyShapeProperty holds the shape of a topic's keys, in the syntax of package keyshape. If that is keyshape.JSON,
// JSONKeyTypeProperty may hold their type.
const (
	KeyShapeProperty    = "leat.key.shape"
	JSONKeyTypeProperty = "leat.key.json.type"
)

// BareKeyShape returns the value of KeyShapeProperty, or "".
func (c *Config) BareKeyShape() string { return c.Texts.all()[KeyShapeProperty] }

// KeyShape returns the full shape, with the type of JSON keys.
func (c *Config) KeyShape() string {
	texts := c.Texts.all()
	if texts[KeyShapeProperty] == keyshape.JSON && texts[JSONKeyTypeProperty] != "" {
		return keyshape.JSONOf(texts[JSONKeyTypeProperty])
	}
	return texts[KeyShapeProperty]
}

// HasStreams reports whether c is the config of a table with event streams.
func (c *Config) HasStreams() bool { return c.Table && streamkey.IsShape(c.BareKeyShape()) }

// SetKeyShape is the inverse of KeyShape. "" removes the shape.
func (c *Config) SetKeyShape(full string) {
	shape, keyType := keyshape.CutJSON(full)
	c.setText(KeyShapeProperty, shape)
	c.setText(JSONKeyTypeProperty, keyType)
}

// ValueShapeProperty holds the shape of values that are numbers, times or tuples. Only tools use it: no write is checked.
const ValueShapeProperty = "leat.value.shape"

// ValueShape returns the value of ValueShapeProperty, or "".
func (c *Config) ValueShape() string { return c.Texts.all()[ValueShapeProperty] }

// SetValueShape sets ValueShapeProperty. "" removes it.
func (c *Config) SetValueShape(shape string) { c.setText(ValueShapeProperty, shape) }

// setText sets a property without a field, or removes it if text is "".
func (c *Config) setText(name, text string) {
	c.Texts = c.Texts.with(name, nil)
	if text != "" {
		c.Texts = c.Texts.with(name, &text)
	}
}

// CheckName returns a ConfigError unless name is a property with a field in Config.
func CheckName(name, value string) error {
	_, err := find(name, value)
	return err
}
