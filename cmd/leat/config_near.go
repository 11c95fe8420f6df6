package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/properties"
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
