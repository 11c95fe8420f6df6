package leat

import (
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/kafka"
)

// changeTopic applies one change to a topic's config.
func changeTopic(l *Log, c *topicconfig.Config, p kafka.ConfigChange) error {
	switch p.Op {
	case kafka.ConfigDelete:
		return c.ResetKafkaProperty(p.Name)
	case kafka.ConfigSet:
		return c.SetKafkaProperty(p.Name, p.Value)
	}
	known := properties.Topic(p.Name)
	if known == nil {
		return topicconfig.CheckName(p.Name, p.Value)
	}
	entries := c.Entries(l.catalog.Defaults())
	now := ""
	if i := slices.IndexFunc(entries, func(e kafka.ConfigEntry) bool { return e.Name == p.Name }); i >= 0 {
		now = entries[i].Values[0].Value
	}
	value, err := changeList(known, now, p)
	if err != nil {
		return err
	}
	return c.SetKafkaProperty(p.Name, value)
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
