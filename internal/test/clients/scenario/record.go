package scenario

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

// Header is one header of a record; keys may repeat.
type Header struct {
	Key   string
	Value []byte
}

// Record is a client-independent record.
type Record struct {
	Partition int
	Offset    int64
	Key       []byte // nil means no key
	Value     []byte
	Headers   []Header
	Timestamp int64 // Unix milliseconds
}

// Sample returns record i of the series that every client in every language produces. The series
// has records with and without keys, text and binary headers, UTF-8 values of several lengths, and
// timestamps one second apart.
func (e Env) Sample(i int) Record {
	r := Record{
		Value: fmt.Appendf(nil, "value-%04d-é✓-%s", i, strings.Repeat("abcdefghij", i%7*10)),
		Headers: []Header{
			{Key: "index", Value: fmt.Appendf(nil, "%d", i)},
			{Key: "bytes", Value: []byte{0x00, 0x01, 0xfe, 0xff}},
		},
		Timestamp: e.StartMillis + int64(i)*1000,
	}
	if i%4 != 3 {
		r.Key = fmt.Appendf(nil, "key-%04d", i)
	}
	return r
}

// Samples returns the records [lo, hi) of the series for a partition.
func (e Env) Samples(partition, lo, hi int) []Record {
	recs := make([]Record, 0, hi-lo)
	for i := lo; i < hi; i++ {
		r := e.Sample(i)
		r.Partition = partition
		recs = append(recs, r)
	}
	return recs
}

// Same returns an error if got differs from want in any field but the offset.
func Same(got, want Record) error {
	switch {
	case got.Partition != want.Partition:
		return fmt.Errorf("partition %d, want %d", got.Partition, want.Partition)
	case (got.Key == nil) != (want.Key == nil) || !bytes.Equal(got.Key, want.Key):
		return fmt.Errorf("key %q, want %q", got.Key, want.Key)
	case !bytes.Equal(got.Value, want.Value):
		return fmt.Errorf("value %q, want %q", got.Value, want.Value)
	case got.Timestamp != want.Timestamp:
		return fmt.Errorf("timestamp %d, want %d", got.Timestamp, want.Timestamp)
	case len(got.Headers) != len(want.Headers):
		return fmt.Errorf("%d headers, want %d", len(got.Headers), len(want.Headers))
	}
	for i, h := range got.Headers {
		if w := want.Headers[i]; h.Key != w.Key || !bytes.Equal(h.Value, w.Value) {
			return fmt.Errorf("header %d: %q=%q, want %q=%q", i, h.Key, h.Value, w.Key, w.Value)
		}
	}
	return nil
}

// SameAll checks that the records read from a partition equal want, with consecutive offsets
// starting at from.
func SameAll(got, want []Record, from int64) error {
	if len(got) != len(want) {
		return fmt.Errorf("%d records, want %d", len(got), len(want))
	}
	for i := range got {
		if got[i].Offset != from+int64(i) {
			return fmt.Errorf("record %d: offset %d, want %d", i, got[i].Offset, from+int64(i))
		}
		if err := Same(got[i], want[i]); err != nil {
			return fmt.Errorf("record %d: %w", i, err)
		}
	}
	return nil
}

// SameValues compares a partition's values with the expected values, which must be distinct. Its
// error describes duplicates, losses or reordering.
func SameValues(got, want []string) error {
	if slices.Equal(got, want) {
		return nil
	}
	missing, problems := make(map[string]bool, len(want)), []string{}
	for _, v := range want {
		missing[v] = true
	}
	for i, v := range got {
		if !missing[v] {
			problems = append(problems, fmt.Sprintf("%q duplicated at %d", v, i))
		}
		delete(missing, v)
	}
	for _, v := range want {
		if missing[v] {
			problems = append(problems, fmt.Sprintf("%q is missing", v))
		}
	}
	if len(problems) == 0 {
		return fmt.Errorf("out of order: %v", got)
	}
	return fmt.Errorf("%d of %d values: %s", len(got), len(want), strings.Join(problems[:min(len(problems), 10)], ", "))
}
