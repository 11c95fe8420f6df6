package main

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTranscript(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		output  string
		exitErr error
		want    string // scenario=outcome for each result
	}{
		"all reported":                 {"@ version 1\n@ start a\n@ ok a 5 note\n@ na b no such thing\n", nil, "a=ok b=n/a"},
		"one failed":                   {"@ ok a 5\n@ fail b 7 because\n", errors.New("status 1"), "a=ok b=FAIL"},
		"one skipped":                  {"@ ok a 5\n", nil, "a=ok b=FAIL"},
		"killed":                       {"@ ok a 5\n@ start b\n", errors.New("killed"), "a=ok b=FAIL"},
		"one twice":                    {"@ ok a 5\n@ ok a 5\n@ ok b 5\n", nil, "a=FAIL b=ok"},
		"exit error without a failure": {"@ ok a 5\n@ ok b 5\n", errors.New("status 1"), "a=ok b=ok -=FAIL"},
		"n/a without a reason":         {"@ ok a 5\n@ na b\n", nil, "a=ok b=n/a -=FAIL"},
		"invalid duration":             {"@ ok a 5\n@ ok b soon\n", nil, "a=ok b=FAIL -=FAIL"},
		"unknown report":               {"@ ok a 5\n@ okay b 5\n", nil, "a=ok b=FAIL -=FAIL"},
		"missing offset":               {"@ read 1\n@ ok a 5\n@ ok b 5\n", nil, "a=ok b=ok -=FAIL"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &transcript{client: "c"}
			for line := range strings.Lines(test.output) {
				if !s.line(strings.TrimSuffix(line, "\n")) {
					t.Errorf("%q was not parsed as a report", line)
				}
			}
			var got []string
			for _, r := range s.finish([]string{"a", "b"}, test.exitErr) {
				got = append(got, r.scenario+"="+string(r.outcome))
			}
			if text := strings.Join(got, " "); text != test.want {
				t.Errorf("got %s, want %s", text, test.want)
			}
		})
	}
}

func TestTranscriptReadsValues(t *testing.T) {
	t.Parallel()
	s := &transcript{client: "c"}
	for _, line := range []string{"@ version v1.2.3", "@ progress 250", "@ read 2 57", "@ committed 2 58", "@ ok a 1500 all of it"} {
		s.line(line)
	}
	if s.line("@@ not a report") || s.line("nor this") {
		t.Error("a plain line was parsed as a report")
	}
	want := result{client: "c", version: "v1.2.3", scenario: "a", outcome: passed, took: 1500 * time.Millisecond, note: "all of it"}
	if got := s.finish([]string{"a"}, nil); len(got) != 1 || got[0] != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if s.progress != 250 {
		t.Errorf("progress %d, want 250", s.progress)
	}
	events := []event{{partition: 2, offset: 57}, {partition: 2, offset: 58, committed: true}}
	if !slices.Equal(s.events, events) {
		t.Errorf("events %v, want %v", s.events, events)
	}
}

func TestTableCountsFailures(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	n, err := writeTable(&out, []result{{scenario: "a", outcome: passed}, {scenario: "b", outcome: failed, note: "why"}, {scenario: "c", outcome: notApplicable}})
	if err != nil || n != 1 {
		t.Errorf("%d failures and error %v, want 1 and none", n, err)
	}
	if !strings.HasSuffix(strings.TrimSpace(out.String()), "why") {
		t.Errorf("the table does not end with the failure and its reason:\n%s", out.String())
	}
}

func TestSelectClientsRejectsUnknownNames(t *testing.T) {
	t.Parallel()
	if _, err := selectClients(options{only: []string{"no-such-client"}}); err == nil {
		t.Error("an unknown client was accepted")
	}
	if _, err := selectClients(options{scenarios: []string{"no-such-scenario"}}); err == nil {
		t.Error("an unknown scenario was accepted")
	}
	got, err := selectClients(options{only: []string{"sarama"}, scenarios: []string{"gzip"}})
	if err != nil || len(got) != 1 || len(got[0].scenarios) != 1 || got[0].failover {
		t.Errorf("got %+v and error %v", got, err)
	}
}
