package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"} // indexed by Kafka's codec ID

// compressibleBytes is the sample value length from which every codec makes a batch smaller. Clients send a
// batch uncompressed if compression does not help, and no linger setting guarantees that a short
// record is not sent alone.
const compressibleBytes = 64

// checkStored uses an independent client to verify what a client produced. The records must be the
// samples, and the batches must use the scenario's codec or come from an idempotent producer. It
// marks a reported success as failed if they do not.
func checkStored(ctx context.Context, bootstrap string, startMillis int64, c *client, results []result) {
	for i := range results {
		r := &results[i]
		if r.outcome != passed || !(slices.Contains(codecs, r.scenario) || r.scenario == "idempotent") {
			continue
		}
		got, err := stored(ctx, bootstrap, c.name+"-"+r.scenario, r.scenario)
		if err == nil && !c.customRecords {
			env := scenario.Env{StartMillis: startMillis}
			err = scenario.SameAll(got, env.Samples(0, 0, len(got)), 0)
		}
		if err != nil {
			r.outcome, r.note = failed, "stored records: "+err.Error()
		}
	}
}

// stored reads a topic's records and checks each with storedAs.
func stored(ctx context.Context, bootstrap, topic, name string) ([]scenario.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	want := 40
	if name == "idempotent" {
		want = 200
	}
	cl, err := newClient(bootstrap, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	var got []scenario.Record
	for len(got) < want {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("read %d of %d records: %w", len(got), want, err)
		}
		for k := range fetches.RecordsAll() {
			r := scenario.Record{Offset: k.Offset, Key: k.Key, Value: k.Value, Timestamp: k.Timestamp.UnixMilli()}
			for _, h := range k.Headers {
				r.Headers = append(r.Headers, scenario.Header(h))
			}
			got = append(got, r)
			if err := storedAs(name, codecs[k.Attrs.CompressionType()], k); err != nil {
				return nil, fmt.Errorf("offset %d: %w", k.Offset, err)
			}
		}
	}
	return got, nil
}

// storedAs returns an error if a record, from a batch with the given codec, is not stored as the
// scenario requires.
func storedAs(scenario, codec string, k *kgo.Record) error {
	switch {
	case scenario == "idempotent" && k.ProducerID < 0:
		return errors.New("the producer is not idempotent")
	case scenario == "idempotent", codec == scenario, codec == "none" && len(k.Value) < compressibleBytes:
		return nil
	}
	return fmt.Errorf("the codec is %s", codec)
}

// checkFailover checks that a client's failover topic holds each record once and in order.
// Consecutive duplicates are allowed if the client is not idempotent.
func checkFailover(ctx context.Context, bootstrap string, records int, c *client, results []result) {
	for i := range results {
		r := &results[i]
		if r.outcome != passed {
			continue
		}
		repeated, err := afterFailover(ctx, bootstrap, records, c)
		switch {
		case err != nil:
			r.outcome, r.note = failed, "stored records: "+err.Error()
		case repeated > 0:
			r.note += fmt.Sprintf("; %d repeated (n/a: no idempotent producer)", repeated)
		}
	}
}

func afterFailover(ctx context.Context, bootstrap string, records int, c *client) (repeated int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	topic := c.failoverTopic()
	from := make(map[int32]kgo.Offset)
	for p := range failoverPartitions {
		if len(c.sentInFailover(p, records)) > 0 {
			from[int32(p)] = kgo.NewOffset().AtStart()
		}
	}
	cl, err := newClient(bootstrap, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}))
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	got := make([][]string, failoverPartitions)
	for atEnd := make(map[int32]bool); len(atEnd) < len(from); {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return 0, fmt.Errorf("reached the end of only %d partitions: %w", len(atEnd), err)
		}
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			for _, k := range p.Records {
				if int64(len(got[p.Partition])) != k.Offset {
					err = fmt.Errorf("partition %d: offset %d at position %d", p.Partition, k.Offset, len(got[p.Partition]))
				}
				got[p.Partition] = append(got[p.Partition], string(k.Value))
			}
			if int64(len(got[p.Partition])) >= p.HighWatermark {
				atEnd[p.Partition] = true
			}
		})
		if err != nil {
			return 0, err
		}
	}
	for p := range from {
		want := c.sentInFailover(int(p), records)
		if c.duplicates {
			total := len(got[p])
			got[p] = slices.Compact(got[p])
			repeated += total - len(got[p])
		}
		if err := scenario.SameValues(got[p], want); err != nil {
			return 0, fmt.Errorf("partition %d: %w", p, err)
		}
	}
	return repeated, nil
}
