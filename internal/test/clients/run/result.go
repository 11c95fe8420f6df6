package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// outcome is a scenario's verdict.
type outcome string

const (
	passed        outcome = "ok"
	failed        outcome = "FAIL"
	notApplicable outcome = "n/a" // the client lacks the feature
)

// result is a row of the result table.
type result struct {
	target   string
	client   string
	version  string
	scenario string
	outcome  outcome
	took     time.Duration
	note     string
}

// transcript collects one program's reports.
type transcript struct {
	client    string
	version   string
	results   []result
	progress  int // latest progress report
	events    []event
	malformed []string
}

// line parses a line of the program's output and reports whether it was a report line.
func (t *transcript) line(s string) bool {
	report, ok := strings.CutPrefix(s, "@ ")
	if !ok {
		return false
	}
	kind, rest, _ := strings.Cut(report, " ")
	var err error
	switch kind {
	case "version":
		t.version = strings.TrimSpace(rest)
	case "start":
	case "progress":
		t.progress, err = strconv.Atoi(strings.TrimSpace(rest))
	case "read", "committed":
		e := event{committed: kind == "committed"}
		if _, err = fmt.Sscanf(rest, "%d %d", &e.partition, &e.offset); err == nil {
			t.events = append(t.events, e)
		}
	case "ok", "fail":
		err = t.timed(map[string]outcome{"ok": passed, "fail": failed}[kind], rest)
	case "na":
		scenario, reason, _ := strings.Cut(rest, " ")
		if reason == "" {
			err = fmt.Errorf("missing reason")
		}
		t.results = append(t.results, result{scenario: scenario, outcome: notApplicable, note: reason})
	default:
		err = fmt.Errorf("unknown report type")
	}
	if err != nil {
		t.malformed = append(t.malformed, fmt.Sprintf("report %q: %v", s, err))
	}
	return true
}

func (t *transcript) timed(o outcome, rest string) error {
	scenario, rest, _ := strings.Cut(rest, " ")
	millis, note, _ := strings.Cut(rest, " ")
	ms, err := strconv.ParseInt(millis, 10, 64)
	if err != nil {
		return err
	}
	t.results = append(t.results, result{scenario: scenario, outcome: o, took: time.Duration(ms) * time.Millisecond, note: note})
	return nil
}

// finish returns one result per requested scenario. A scenario that was not reported exactly once
// has failed.
func (t *transcript) finish(requested []string, exitErr error) []result {
	var out []result
	for _, s := range requested {
		var found []result
		for _, r := range t.results {
			if r.scenario == s {
				found = append(found, r)
			}
		}
		r := result{scenario: s, outcome: failed}
		switch {
		case len(found) == 1:
			r = found[0]
		case len(found) > 1:
			r.note = "reported more than once"
		default:
			r.note = "not reported: " + cmp.Or(errorText(exitErr), strings.Join(t.malformed, "; "), "the program exited")
		}
		out = append(out, r)
	}
	anyFailed := slices.ContainsFunc(out, func(r result) bool { return r.outcome == failed })
	for _, text := range t.malformed {
		out = append(out, result{scenario: "-", outcome: failed, note: text})
	}
	if exitErr != nil && !anyFailed {
		out = append(out, result{scenario: "-", outcome: failed, note: exitErr.Error()})
	}
	for i := range out {
		out[i].client, out[i].version = t.client, t.version
	}
	return out
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// writeTable prints the results, failures last, and returns the number of failures.
func writeTable(w io.Writer, results []result) (failures int, err error) {
	rank := map[outcome]int{failed: 1}
	results = slices.SortedStableFunc(slices.Values(results), func(a, b result) int { return rank[a.outcome] - rank[b.outcome] })
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "target\tclient\tversion\tscenario\tresult\ttime\tnote")
	for _, r := range results {
		if r.outcome == failed {
			failures++
		}
		took := "-"
		if r.outcome != notApplicable {
			took = r.took.String()
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", r.target, r.client, r.version, r.scenario, r.outcome, took, r.note)
	}
	return failures, tw.Flush()
}
