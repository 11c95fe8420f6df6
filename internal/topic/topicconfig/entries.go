package topicconfig

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Entries describes a topic's config and the source of each value: c, the Log's
// defaults (under Kafka's broker property names), or the built-in default.
func (c *Config) Entries(defaults Config) []kafkatype.ConfigEntry {
	builtin := Default()
	set, node, rest := c.Written(), defaults.Written(), builtin.Written()
	var all []kafkatype.ConfigEntry
	for i := range properties.Topics {
		p := &properties.Topics[i]
		value, isSet := set[p.Name]
		if !p.Text && !HasField(p.Name) || p.Old && !isSet {
			continue
		}
		e := kafkatype.ConfigEntry{Name: p.Name}
		add := func(name, value string, source kmsg.ConfigSource) {
			e.Values = append(e.Values, kafkatype.ConfigValue{Name: name, Value: value, Source: source})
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
