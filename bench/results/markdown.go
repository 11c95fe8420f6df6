package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// pages lists the files with generated blocks, relative to the bench directory.
var pages = []string{"RESULTS.md", "../README.md", "../docs/reference/comparison.md"}

// block matches a generated part of a page, with its markers.
var block = regexp.MustCompile(`(?s)<!-- make results: (\S+) -->\n.*?<!-- end -->`)

// replaceBlocks replaces each generated part of a page with the block that its marker names.
func replaceBlocks(page string, blocks map[string]string) (string, error) {
	var err error
	page = block.ReplaceAllStringFunc(page, func(old string) string {
		name := block.FindStringSubmatch(old)[1]
		text, ok := blocks[name]
		if !ok {
			err = fmt.Errorf("unknown block %q", name)
		}
		return fmt.Sprintf("<!-- make results: %s -->\n\n%s\n<!-- end -->", name, text)
	})
	return page, err
}

// markdown returns the table, with one line for each peer of each row.
func (t table) markdown(s *samples) string {
	var b strings.Builder
	b.WriteString("| Workload | leat | Compared with | Ratio |\n|---|---|---|---|\n")
	for _, r := range t.rows {
		label := r.label
		ours, median := summarize(s.values[r.leat], r.divisor, !t.headline)
		if len(r.peers) == 0 {
			fmt.Fprintf(&b, "| %s | %s | | |\n", label, ours)
		}
		for _, p := range r.peers {
			theirs, peerMedian := summarize(s.values[p.series], r.divisor, !t.headline)
			ratio := ""
			if s.overloaded(r.leat.benchmark) || s.overloaded(p.benchmark) {
				ratio = "overloaded"
			} else if median > 0 && peerMedian > 0 {
				if ratio = figure(median / peerMedian); overlap(s.values[r.leat], s.values[p.series]) {
					ratio += ", inconclusive"
				}
			}
			fmt.Fprintf(&b, "| %s | %s | %s: %s | %s |\n", label, ours, p.label, theirs, ratio)
			label, ours = "", ""
		}
	}
	return b.String()
}

// overlap reports whether the ranges of two series, which must not be empty, have a value in common.
func overlap(a, b []float64) bool {
	return slices.Min(a) <= slices.Max(b) && slices.Min(b) <= slices.Max(a)
}

// summarize returns the text of a cell and its median. Without values, the text is "failed".
func summarize(values []float64, divisor float64, withRange bool) (text string, median float64) {
	v, n := slices.Sorted(slices.Values(values)), len(values)
	if n == 0 {
		return "**failed**", 0
	}
	median = (v[(n-1)/2] + v[n/2]) / 2 / divisor
	if n == 1 || !withRange {
		return figure(median), median
	}
	return fmt.Sprintf("%s (%s to %s)", figure(median), figure(v[0]/divisor), figure(v[n-1]/divisor)), median
}

// figure formats a number with three significant digits, or four from 1,000 to 9,994.
func figure(v float64) string {
	switch {
	case v >= 999_500:
		return fmt.Sprintf("%.3gM", v/1e6)
	case v >= 9_995:
		return fmt.Sprintf("%.3gk", v/1e3)
	case v >= 999.5:
		n := int(v + 0.5)
		return fmt.Sprintf("%d,%03d", n/1000, n%1000)
	}
	return fmt.Sprintf("%.3g", v)
}
