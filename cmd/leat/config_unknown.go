package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/wire/properties"
)

// nearNames holds the names of all settings, for spelling suggestions.
type nearNames []string

func newNearNames(flags *pflag.FlagSet) nearNames {
	names := slices.Concat(slices.Sorted(maps.Keys(kafkaConfigs)), kafkaBrokerConfigs, slices.Sorted(maps.Keys(securityProperties)))
	for i := range properties.Topics {
		names = append(names, properties.Topics[i].Node)
	}
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}

// hint returns "; did you mean ...?" if name looks like a misspelled setting, or else "".
func (candidates nearNames) hint(name string) string {
	if best := candidates.nearest(name); best != "" {
		return "; did you mean " + best + "?"
	}
	return ""
}

// nearest returns the candidate of which name looks like a misspelling, or "".
func (candidates nearNames) nearest(name string) string {
	plain := strings.NewReplacer("_", "-", " ", "-").Replace(strings.ToLower(name))
	dashed := strings.ReplaceAll(plain, ".", "-") // a flag, written like a property
	best, distance := "", 3
	for _, c := range candidates {
		if c == name {
			return "" // a known Kafka property that leat ignores
		}
		if c == dashed {
			best, distance = c, 0
		}
		if max(len(plain)-len(c), len(c)-len(plain)) >= distance {
			continue
		}
		if d := editDistance(plain, c); d < distance && d*3 < len(c) {
			best, distance = c, d
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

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
