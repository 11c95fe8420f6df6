package serve

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/wire/properties"
)

func newNearNames(flags *pflag.FlagSet) settings.NearNames {
	names := slices.Concat(slices.Sorted(maps.Keys(kafkaConfigs)), kafkaBrokerConfigs, slices.Sorted(maps.Keys(settings.SecurityProperties)))
	for i := range properties.Topics {
		names = append(names, properties.Topics[i].Node)
	}
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}

// rejectMisplaced returns an error if a dotted name that is no known broker property is one of leat's
// own settings in the wrong place. In YAML that takes only a missing indentation, and ignoring it as one of
// Kafka's properties could leave a listener open or delete records.
func (b *kafkaBroker) rejectMisplaced(s settings.Setting) error {
	dot := strings.LastIndex(s.Name, ".")
	owner, key := strings.TrimPrefix(strings.ToLower(s.Name[:dot]), "listener."), s.Name[dot+1:]
	const topicDefault = "topic-default"
	switch topic := properties.Topic(s.Name); {
	case strings.HasPrefix(s.Name, topicDefault+"."):
		return s.Problem(b.file, "unknown setting; %s", s.PlaceUnder(topicDefault, strings.TrimPrefix(s.Name, topicDefault+".")))
	case topic != nil && topic.Node != s.Name && s.IsYAML:
		return s.Problem(b.file, "is a topic property; %s", s.PlaceUnder(topicDefault, s.Name))
	case topic != nil && topic.Node != s.Name: // a file that Kafka accepts must start leat too
		b.notes = append(b.notes, s.Name+" is a topic property and has no effect here; "+s.PlaceUnder(topicDefault, s.Name))
	case slices.Contains(b.listenerNames, owner), (key == "tls" || slices.Contains(listenerFlags, key)) && !strings.Contains(owner, "."):
		return s.Problem(b.file, "is a setting of a listener; %s", s.PlaceUnder("listener", strings.TrimPrefix(s.Name, "listener.")))
	case s.Form == settings.Map || s.Form == settings.Other:
		return s.Problem(b.file, "unknown setting, with other settings indented under it")
	}
	return nil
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

// serverSettingNames returns the names in the config file of serve.
func serverSettingNames(flags *pflag.FlagSet) settings.Names {
	names := settings.NewNames(newNearNames(flags))
	for _, flag := range []string{"config", "check", "help"} { // a file cannot set them
		delete(names, flag)
	}
	return names
}
