package main

import (
	"strconv"
	"strings"
	"testing"
)

func TestCheckRead(t *testing.T) {
	t.Parallel()
	// "a3" means that member a read offset 3; "c3" is a commit of offset 3.
	for name, test := range map[string]struct {
		events string
		reread int
		ok     bool
	}{
		"one member":                           {"a0 a1 a2 c3 a3", 0, true},
		"reassigned at a commit":               {"a0 a1 c2 b2 b3", 0, true},
		"reassigned after an uncommitted read": {"a0 a1 c2 a2 b2 b3", 1, true},
		"reread from a commit":                 {"a0 a1 c2 a2 a2 a3", 1, true},
		"old owner reads in-flight records":    {"a0 a1 b0 b1 c2 b2 a2 a3", 3, true},
		"the end is missing":                   {"a0 a1 a2", 0, false},
		"no reads":                             {"", 0, false},
		"a gap":                                {"a0 a1 a3", 0, false},
		"a gap after reassignment":             {"a0 a1 b3", 0, false},
		"a gap filled too late":                {"a0 a2 a1 a2 a3", 0, false},
		"reread below a commit":                {"a0 a1 c2 a0 a1 a2 a3", 0, false},
		"new owner rereads below a commit":     {"a0 a1 c2 b1 b2 b3", 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var events []event
			for _, s := range strings.Fields(test.events) {
				offset, err := strconv.ParseInt(s[1:], 10, 64)
				if err != nil {
					t.Fatal(err)
				}
				events = append(events, event{member: int(s[0]), partition: 1, offset: offset, committed: s[0] == 'c'})
			}
			reread, err := checkRead(events, map[int32]int64{0: 0, 1: 4})
			if (err == nil) != test.ok || test.ok && reread != test.reread {
				t.Errorf("%d reread, error %v", reread, err)
			}
		})
	}
}
