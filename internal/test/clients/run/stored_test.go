package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

func TestStoredAs(t *testing.T) {
	t.Parallel()
	short, long := scenario.Env{}.Sample(0).Value, scenario.Env{}.Sample(1).Value
	for name, test := range map[string]struct {
		scenario, codec string
		record          kgo.Record
		ok              bool
	}{
		"compressed":                {"zstd", "zstd", kgo.Record{Value: long}, true},
		"not compressed":            {"zstd", "none", kgo.Record{Value: long}, false},
		"too short to shrink":       {"zstd", "none", kgo.Record{Value: short}, true},
		"short, with another codec": {"zstd", "gzip", kgo.Record{Value: short}, false},
		"unexpectedly compressed":   {"none", "gzip", kgo.Record{Value: short}, false},
		"with a producer id":        {"idempotent", "snappy", kgo.Record{ProducerID: 7}, true},
		"without a producer id":     {"idempotent", "none", kgo.Record{ProducerID: -1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			if err := storedAs(test.scenario, test.codec, &test.record); (err == nil) != test.ok {
				t.Errorf("error: %v; want none: %v", err, test.ok)
			}
		})
	}
}
