package kafka

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/properties"
)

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

// describe converts the entry for a DescribeConfigs response. known may be nil.
func (e *ConfigEntry) describe(known *properties.Property, req *kmsg.DescribeConfigsRequest) kmsg.DescribeConfigsResponseResourceConfig {
	p := kmsg.NewDescribeConfigsResponseResourceConfig()
	now := &e.Values[0]
	p.Name, p.Value, p.Source = e.Name, &now.Value, now.Source
	p.ReadOnly, p.IsDefault = e.ReadOnly, now.Source == kmsg.ConfigSourceDefaultConfig
	if known != nil {
		p.ConfigType = kmsg.ConfigType(known.Type)
		if req.IncludeDocumentation {
			doc := known.Documentation()
			p.Documentation = &doc
		}
	}
	if req.IncludeSynonyms {
		for i := range e.Values {
			v := &e.Values[i]
			if len(v.Value) > math.MaxInt16 && !req.IsFlexible() {
				continue
			}
			s := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			s.Name, s.Value, s.Source = v.Name, &v.Value, v.Source
			p.ConfigSynonyms = append(p.ConfigSynonyms, s)
		}
	}
	return p
}
