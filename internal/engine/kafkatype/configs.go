package kafkatype

import "github.com/twmb/franz-go/pkg/kmsg"

// ConfigEntry is a config property of a topic, group or node.
type ConfigEntry struct {
	Name string
	// Values lists the property's value at each config source, in order of precedence (Kafka's
	// synonyms). The first is in effect. There is at least one.
	Values []ConfigValue
	// ReadOnly is true if clients cannot alter the property.
	ReadOnly bool
}

// ConfigValue is a property's value at one config source.
type ConfigValue struct {
	// Name is the property's name at that source. For example, the node-level default of a topic's
	// retention.ms is log.retention.ms.
	Name   string
	Value  string
	Source kmsg.ConfigSource
}

// NewConfigEntry returns an entry with a single value.
func NewConfigEntry(name, value string, source kmsg.ConfigSource) ConfigEntry {
	return ConfigEntry{Name: name, Values: []ConfigValue{{name, value, source}}}
}

// StaticConfig returns a read-only entry for a property of a node's static configuration. def is
// the property's default.
func StaticConfig(name, value, def string) ConfigEntry {
	e := ConfigEntry{Name: name, ReadOnly: true}
	if value != def {
		e.Values = append(e.Values, ConfigValue{name, value, kmsg.ConfigSourceStaticBrokerConfig})
	}
	e.Values = append(e.Values, ConfigValue{name, def, kmsg.ConfigSourceDefaultConfig})
	return e
}
