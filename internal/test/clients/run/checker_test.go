package main

import (
	"strings"
	"testing"
)

func TestCheckSequences(t *testing.T) {
	const invalid = -1
	for values, want := range map[string]int{
		"0 1 2": 0, "0 1 0 1 2": 2, "0 1 2 2": 1,
		"": invalid, "0 1": invalid, "1 2": invalid, "0 2": invalid, "0 2 1": invalid, "0 1 2 3": invalid,
		"0 1 0 2": invalid, "0 aborted 1 2": invalid,
	} {
		var records []consumed
		for value := range strings.FieldsSeq(values) {
			records = append(records, consumed{key: "k", value: value})
		}
		got, err := checkSequences(records, map[string]int{"k": 3})
		if err != nil {
			got = invalid
		}
		if got != want {
			t.Errorf("%q: got %d (%v), want %d", values, got, err, want)
		}
	}
}
