package settings

import "strings"

// NearNames holds the names of all settings, for spelling suggestions.
type NearNames []string

// Hint returns "; did you mean ...?" if name looks like a misspelled setting, or else "".
func (candidates NearNames) Hint(name string) string {
	if best := candidates.Nearest(name); best != "" {
		return "; did you mean " + best + "?"
	}
	return ""
}

// Nearest returns the candidate of which name looks like a misspelling, or "".
func (candidates NearNames) Nearest(name string) string {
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
