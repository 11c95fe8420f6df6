package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// consumed is a record as the Java consumer has read it, with read_committed.
type consumed struct {
	topic, position, timestamp, key, value, headers string
}

// tombstone is how the Java consumer prints a null value.
const tombstone = "null"

// consume returns all records of topics, in the order of each partition.
func (t *trial) consume(broker string, topics ...string) []consumed {
	return t.dump(broker, strings.Join(topics, ","))
}

// consumeInGroup returns up to limit further records of each partition, and commits them.
func (t *trial) consumeInGroup(broker, topic, group string, limit int) []consumed {
	return t.dump(broker, topic, group, strconv.Itoa(limit))
}

func (t *trial) dump(args ...string) (records []consumed) {
	for line := range strings.Lines(t.execute(append(javaClass(t.w, "Dump"), args...)...)) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(f) != 6 {
			t.failf("the Java consumer printed %q", line)
		}
		records = append(records, consumed{f[0], f[1], f[2], f[3], f[4], f[5]})
	}
	slices.SortStableFunc(records, func(a, b consumed) int { return strings.Compare(a.key, b.key) }) // a key has one partition
	return records
}

// checkSequences checks that records have each key's numbers from 0 up to its count in sent, in
// order. A sequence may go back to an earlier number; the result counts the repeated records.
func checkSequences(records []consumed, sent map[string]int) (duplicates int, err error) {
	next, reached := make(map[string]int), make(map[string]int)
	for _, r := range records {
		number, _, _ := strings.Cut(r.value, " ")
		n, err := strconv.Atoi(number)
		if err != nil || n > next[r.key] {
			return 0, fmt.Errorf("%s/%s: key %s has the value %q, want %d", r.topic, r.position, r.key, number, next[r.key])
		}
		if n < reached[r.key] {
			duplicates++
		}
		next[r.key], reached[r.key] = n+1, max(reached[r.key], n+1)
	}
	if !maps.Equal(next, sent) {
		return 0, fmt.Errorf("the sequences end at %v, want %v", next, sent)
	}
	return duplicates, nil
}

// requireOnce fails unless records has each of the writers' records once, in order.
func (t *trial) requireOnce(what string, records []consumed, writers ...*sequences) {
	if duplicates, err := checkSequences(records, sentBy(writers...)); err != nil {
		t.failf("%s: %w", what, err)
	} else if duplicates > 0 {
		t.failf("%s: %d duplicates", what, duplicates)
	}
}

// rowsOf returns the last value of each key that is not deleted.
func rowsOf(records []consumed) map[string]string {
	rows := make(map[string]string)
	for _, r := range records {
		rows[r.key] = r.value
		if r.value == tombstone {
			delete(rows, r.key)
		}
	}
	return rows
}
