package leat

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/kafka"
)

// configTexts holds topic properties verbatim as Kafka clients set them, because declarative config
// tools compare what they wrote with what they read back. It covers properties without a field, and
// values that their field would format differently, such as "delete,compact". It is a JSON object,
// or empty, so that TopicConfig stays comparable.
type configTexts string

func (t configTexts) all() (texts map[string]string) {
	if t != "" {
		_ = json.Unmarshal([]byte(t), &texts) // always the output of textsOf
	}
	return texts
}

func textsOf(texts map[string]string) configTexts {
	if len(texts) == 0 {
		return ""
	}
	b, _ := json.Marshal(texts) // strings always encode
	return configTexts(b)
}

// with returns t with the property set to text, or removed if text is nil.
func (t configTexts) with(name string, text *string) configTexts {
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

// setKafkaProperty is SetProperty for Kafka clients, which cannot be adapted to leat. It accepts
// every Kafka topic property, except values that would promise behavior that leat lacks.
func setKafkaProperty(c *TopicConfig, name, value string) error {
	known := properties.Topic(name)
	if known != nil && known.Text {
		if rule := known.Check(value); rule != "" {
			return &ConfigError{Property: name, Value: value, Rule: rule}
		}
		text := known.Normal(value)
		c.texts = c.texts.with(name, &text)
		return nil
	}
	if err := c.SetProperty(name, value); err != nil {
		return err
	}
	p, err := findTopicProperty(name, value)
	if err != nil {
		return err
	}
	if text := known.Normal(value); text != known.Normal(p.show(c)) {
		c.texts = c.texts.with(name, &text)
	} else {
		c.texts = c.texts.with(name, nil)
	}
	return nil
}

// resetKafkaProperty is ResetProperty for Kafka clients. As in Kafka, resetting a property that is
// not set succeeds; kafka-reassign-partitions ends with such a request.
func resetKafkaProperty(c *TopicConfig, name string) error {
	c.texts = c.texts.with(name, nil)
	if !isTopicProperty(name) {
		return nil
	}
	return c.ResetProperty(name)
}

// resetAll makes all properties inherit.
func (c *TopicConfig) resetAll() {
	c.texts = ""
	for i := range topicProperties {
		topicProperties[i].inherit(c, nil)
	}
}

// written returns the properties that c sets, in their original spelling. The caller owns the map.
func (c *TopicConfig) written() map[string]string {
	set, texts := c.given(), c.texts.all()
	for name, value := range set {
		known := properties.Topic(name)
		set[name] = known.Normal(value)
		if text, ok := texts[name]; ok {
			// The program may have changed the field since.
			p, _ := findTopicProperty(name, text)
			if then := (TopicConfig{}); p.set(&then, text) && p.show(&then) == value {
				set[name] = text
			}
		}
		delete(texts, name)
	}
	for name, text := range texts {
		if !isTopicProperty(name) {
			set[name] = text
		}
	}
	return set
}

// topicConfigEntries describes a topic's config and the source of each value: the topic, the Log's
// TopicDefaults (under Kafka's broker property names), or the built-in default.
func topicConfigEntries(l *Log, own *TopicConfig) []kafka.ConfigEntry {
	builtin := defaultTopicConfig()
	set, node, rest := own.written(), l.cfg.TopicDefaults.written(), builtin.written()
	var all []kafka.ConfigEntry
	for i := range properties.Topics {
		p := &properties.Topics[i]
		value, isSet := set[p.Name]
		if !p.Text && !isTopicProperty(p.Name) || p.Old && !isSet {
			continue
		}
		e := kafka.ConfigEntry{Name: p.Name}
		add := func(name, value string, source kmsg.ConfigSource) {
			e.Values = append(e.Values, kafka.ConfigValue{Name: name, Value: value, Source: source})
		}
		if isSet {
			add(p.Name, value, kmsg.ConfigSourceDynamicTopicConfig)
		}
		inherited := cmp.Or(p.Node, p.Name)
		if value, ok := node[p.Name]; ok {
			add(inherited, value, kmsg.ConfigSourceStaticBrokerConfig)
		}
		if value, ok := rest[p.Name]; ok {
			add(inherited, value, kmsg.ConfigSourceDefaultConfig)
		} else if p.Node != "" || !isSet {
			add(inherited, p.Default, kmsg.ConfigSourceDefaultConfig)
		}
		all = append(all, e)
	}
	return all
}

// changeTopic applies one change to a topic's config.
func changeTopic(l *Log, c *TopicConfig, p kafka.ConfigChange) error {
	switch p.Op {
	case kafka.ConfigDelete:
		return resetKafkaProperty(c, p.Name)
	case kafka.ConfigSet:
		return setKafkaProperty(c, p.Name, p.Value)
	}
	known := properties.Topic(p.Name)
	if known == nil {
		_, err := findTopicProperty(p.Name, p.Value)
		return err
	}
	entries := topicConfigEntries(l, c)
	now := ""
	if i := slices.IndexFunc(entries, func(e kafka.ConfigEntry) bool { return e.Name == p.Name }); i >= 0 {
		now = entries[i].Values[0].Value
	}
	value, err := changeList(known, now, p)
	if err != nil {
		return err
	}
	return setKafkaProperty(c, p.Name, value)
}

// changeList appends to or subtracts from a list property.
func changeList(known *properties.Property, now string, p kafka.ConfigChange) (string, error) {
	if known.Type != properties.List {
		return "", &ConfigError{Property: p.Name, Value: p.Value, Rule: "is not a list and does not support append or subtract"}
	}
	list := properties.Split(now)
	for _, element := range properties.Split(p.Value) {
		at := slices.Index(list, element)
		switch {
		case p.Op == kafka.ConfigAppend && at < 0:
			list = append(list, element)
		case p.Op == kafka.ConfigSubtract && at >= 0:
			list = slices.Delete(list, at, at+1)
		}
	}
	return strings.Join(list, ","), nil
}

// changeTexts applies changes to a config stored as strings. find looks up a property, and returns
// an error if it cannot be set.
func changeTexts(now map[string]string, a kafka.ConfigAlteration, find func(name, value string) (*properties.Property, error)) (map[string]string, error) {
	next := make(map[string]string)
	if !a.Replace {
		maps.Copy(next, now)
	}
	for _, p := range a.Changes {
		if p.Op == kafka.ConfigDelete {
			delete(next, p.Name)
			continue
		}
		known, err := find(p.Name, p.Value)
		if err != nil {
			return nil, err
		}
		value := p.Value
		if p.Op != kafka.ConfigSet {
			if value, err = changeList(known, next[p.Name], p); err != nil {
				return nil, err
			}
		}
		if rule := known.Check(known.Clamp(value)); rule != "" {
			return nil, &ConfigError{Property: p.Name, Value: p.Value, Rule: rule}
		}
		next[p.Name] = known.Normal(value)
	}
	return next, nil
}
