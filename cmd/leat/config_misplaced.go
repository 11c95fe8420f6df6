package main

import (
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/properties"
)

// rejectMisplaced returns an error if a dotted name that is no known broker property is one of leat's
// own settings in the wrong place. In YAML that takes only a missing indentation, and ignoring it as one of
// Kafka's properties could leave a listener open or delete records.
func (b *kafkaBroker) rejectMisplaced(s setting) error {
	dot := strings.LastIndex(s.name, ".")
	owner, key := strings.TrimPrefix(strings.ToLower(s.name[:dot]), "listener."), s.name[dot+1:]
	const topicDefault = "topic-default"
	switch topic := properties.Topic(s.name); {
	case strings.HasPrefix(s.name, topicDefault+"."):
		return s.problem(b.file, "unknown setting; %s", s.placeUnder(topicDefault, strings.TrimPrefix(s.name, topicDefault+".")))
	case topic != nil && topic.Node != s.name && s.isYAML:
		return s.problem(b.file, "is a topic property; %s", s.placeUnder(topicDefault, s.name))
	case topic != nil && topic.Node != s.name: // a file that Kafka accepts must start leat too
		b.notes = append(b.notes, s.name+" is a topic property and has no effect here; "+s.placeUnder(topicDefault, s.name))
	case slices.Contains(b.listenerNames, owner), (key == "tls" || slices.Contains(listenerFlags, key)) && !strings.Contains(owner, "."):
		return s.problem(b.file, "is a setting of a listener; %s", s.placeUnder("listener", strings.TrimPrefix(s.name, "listener.")))
	case s.form == mapSetting || s.form == otherSetting:
		return s.problem(b.file, "unknown setting, with other settings indented under it")
	}
	return nil
}

// placeUnder tells how to write name as an entry of a flag.
func (s *setting) placeUnder(flag, name string) string {
	if s.isYAML {
		return "indent " + name + " under " + flag + ":"
	}
	return "write " + flag + "=" + name + "=VALUE"
}

// listenerNames returns the names in the values of --listener, in lower case.
func listenerNames(values []string) (names []string) {
	for _, v := range values {
		key, _, _ := strings.Cut(v, "=")
		if dot := strings.LastIndex(key, "."); dot > 0 {
			names = append(names, strings.ToLower(key[:dot]))
		}
	}
	return names
}
