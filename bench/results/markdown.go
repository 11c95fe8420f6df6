package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// pages lists the files with generated blocks, relative to the bench directory.
var pages = []string{"RESULTS.md", "../README.md"}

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
	if t.headline {
		return t.headlineMarkdown(s)
	}
	var b strings.Builder
	b.WriteString("| Workload | leat | Compared with | Ratio (higher is better for leat) |\n|---|---|---|---|\n")
	for _, r := range t.rows {
		label := r.label
		ours, _ := summarize(s.values[r.leat], r.divisor, true)
		if len(r.peers) == 0 {
			fmt.Fprintf(&b, "| %s | %s | | |\n", label, ours)
		}
		for _, p := range r.peers {
			theirs, _ := summarize(s.values[p.series], r.divisor, true)
			fmt.Fprintf(&b, "| %s | %s | %s: %s | %s |\n", label, ours, p.label, theirs, ratioCell(s, r.leat, p.series))
			label, ours = "", ""
		}
	}
	return b.String()
}

// headlineMarkdown returns the table in the README's form: every line stands alone, has no ranges, and
// ends in a verdict.
func (t table) headlineMarkdown(s *samples) string {
	var b strings.Builder
	b.WriteString("| Workload | Peer | leat | Peer's result | leat is |\n|---|---|--:|--:|---|\n")
	for _, r := range t.rows {
		ours, _ := summarize(s.values[r.leat], r.divisor, false)
		for _, p := range r.peers {
			theirs, _ := summarize(s.values[p.series], r.divisor, false)
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", r.label, p.label, ours+r.suffix, theirs+r.suffix, verdict(s, r.leat, p.series))
		}
	}
	return b.String()
}

// advantage returns how many times better the median of ours is than that of theirs. It is below 1 if ours
// is worse, and 0 if either median is missing or zero.
func advantage(s *samples, ours, theirs series) float64 {
	_, ourMedian := summarize(s.values[ours], 1, false)
	_, theirMedian := summarize(s.values[theirs], 1, false)
	switch {
	case ourMedian == 0 || theirMedian == 0:
		return 0
	case ours.isRate():
		return ourMedian / theirMedian
	}
	return theirMedian / ourMedian
}

// ratioCell returns the advantage of ours as a number.
func ratioCell(s *samples, ours, theirs series) string {
	ratio := advantage(s, ours, theirs)
	switch {
	case s.overloaded(ours.benchmark) || s.overloaded(theirs.benchmark):
		return "overloaded"
	case ratio == 0:
		return ""
	case overlap(s.values[ours], s.values[theirs]):
		return figure(ratio) + ", inconclusive"
	}
	return figure(ratio)
}

// verdict returns the advantage of ours in words. The series must be rates, times or disk space.
func verdict(s *samples, ours, theirs series) string {
	ratio := advantage(s, ours, theirs)
	if ratio == 0 {
		return ""
	}
	factor := figure(max(ratio, 1/ratio))
	same, better, worse := "about as fast", "faster", "slower"
	if ours.unit == diskSpace {
		same, better, worse = "about as large", "smaller", "larger"
	}
	switch {
	case factor == figure(1) || overlap(s.values[ours], s.values[theirs]):
		return same
	case ratio > 1:
		return factor + " times " + better
	}
	return factor + " times **" + worse + "**"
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

// figure formats a number that is not negative with two significant digits: 0.50, 2.0, 120, 8,300, 780k or 6.2M.
func figure(v float64) string {
	if v == 0 {
		return "0"
	}
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.1e", v), 64) // rounds first, because 9,960 belongs with 10k
	switch {
	case v >= 1e6:
		return figure(v/1e6) + "M"
	case v >= 1e4:
		return figure(v/1e3) + "k"
	case v >= 1e3:
		return fmt.Sprintf("%d,%03d", int(v)/1000, int(v)%1000)
	case v >= 10:
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%#.2g", v)
}
