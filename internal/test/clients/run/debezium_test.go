package main

import "testing"

func TestCheckChanges(t *testing.T) {
	event := func(value string) consumed { return consumed{key: `{"id":0}`, value: value} }
	read, update := event(`{"op":"r","after":{"id":0,"version":0}}`), event(`{"op":"u","after":{"id":0,"version":1}}`)
	remove, gone := event(`{"op":"d","after":null}`), event(tombstone)
	want := map[int][]string{0: {"r 0", "u 1", "d", tombstone}}
	for name, records := range map[string][]consumed{
		"exact":       {read, update, remove, gone},
		"empty":       nil,
		"lost":        {read, remove, gone},
		"duplicated":  {read, update, update, remove, gone},
		"reordered":   {update, read, remove, gone},
		"malformed":   {read, update, remove, event("{")},
		"unknown row": {read, update, remove, gone, {key: `{"id":7}`, value: tombstone}},
	} {
		if err := checkChanges(records, want); (err == nil) != (name == "exact") {
			t.Errorf("%s: error %v", name, err)
		}
	}
}
