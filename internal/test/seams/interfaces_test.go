package seams

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
)

// access is an interface through which users read their data. read returns at least one reading of each topic.
type access struct {
	name string
	read func(a *app, topics []topic) ([]reading, error)
}

var embedded = access{"embedded", func(a *app, topics []topic) ([]reading, error) { return readLog(a, a.log(), topics) }}

var interfaces = []access{
	embedded,
	{"dialed", readDialed},
	{"Kafka client", readWithKafkaClient},
	{"CLI", readWithCLI},
}

// readLog consumes the topics, scans those that are tables, and runs the features' queries.
func readLog(a *app, log *leat.Log, topics []topic) (readings []reading, _ error) {
	ctx, cancel := context.WithTimeout(a.ctx, patience)
	defer cancel()
	for _, topic := range topics {
		consumer, err := log.NewConsumer(leat.Assign(topic.name))
		if err != nil {
			return nil, err
		}
		records, err := collect(consumer.RecordsToEnd(ctx))
		if err := errors.Join(err, consumer.Close()); err != nil {
			return nil, err
		}
		readings = append(readings, reading{topic: topic.name, how: "Consumer", records: records})
		if !topic.config.Table {
			continue
		}
		table, err := log.Table(ctx, topic.name)
		if err != nil {
			return nil, err
		}
		rows, err := collect(table.Scan(ctx, leat.KeyRange{}))
		if err != nil {
			return nil, err
		}
		readings = append(readings, reading{topic: topic.name, how: "Scan", records: rows, isRows: true})
	}

	if a.queries[log] == nil {
		for _, f := range a.features {
			if f.declare != nil {
				a.queries[log] = append(a.queries[log], f.declare(a, log))
			}
		}
	}
	for _, query := range a.queries[log] {
		r, err := query(ctx)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(topics, func(t topic) bool { return t.name == r.topic }) {
			readings = append(readings, r)
		}
	}
	return readings, nil
}

func collect(all iter.Seq2[leat.Record, error]) (records []record, _ error) {
	for r, err := range all {
		if err != nil {
			return nil, err
		}
		records = append(records, record{r.Key, r.Value})
	}
	return records, nil
}

func readDialed(a *app, topics []topic) ([]reading, error) {
	log, err := leat.Dial(a.ctx, leat.DialConfig{Addrs: a.addrs(), Dialer: a.dial, Clock: a.clock, Logger: a.logger})
	if err != nil {
		return nil, err
	}
	readings, err := readLog(a, log, topics)
	return readings, errors.Join(err, log.Close())
}

// kafkaClient returns a client that has franz-go's defaults, apart from the options.
func (m *machines) kafkaClient(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(m.addrs()...), kgo.Dialer(m.dial))...)
}

// readWithKafkaClient consumes until no more records arrive. Like Java's, this client defaults to read_uncommitted.
func readWithKafkaClient(a *app, topics []topic) (readings []reading, _ error) {
	// The client pauses for up to 5 s after a leader has changed.
	const silence = 6 * time.Second
	client, err := a.kafkaClient(kgo.ConsumeTopics(names(topics)...))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	records := make(map[string][]record)
	for {
		ctx, cancel := context.WithTimeout(a.ctx, silence)
		fetches := client.PollFetches(ctx)
		cancel()
		for r := range fetches.RecordsAll() {
			records[r.Topic] = append(records[r.Topic], record{r.Key, r.Value})
		}
		err := fetches.Err()
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	for _, topic := range topics {
		readings = append(readings, reading{topic: topic.name, how: "Fetch", records: records[topic.name], isUncommitted: true})
	}
	return readings, nil
}

// readWithCLI consumes all topics with one command, and scans each table with another.
func readWithCLI(a *app, topics []topic) (readings []reading, _ error) {
	records, err := printedRecords(a, append([]string{"consume", "--exit-at-end"}, names(topics)...)...)
	if err != nil {
		return nil, err
	}
	for _, topic := range topics {
		readings = append(readings, reading{topic: topic.name, how: "consume", records: records[topic.name]})
		if !topic.config.Table {
			continue
		}
		rows, err := printedRecords(a, "table", "scan", topic.name)
		if err != nil {
			return nil, err
		}
		readings = append(readings, reading{topic: topic.name, how: "table scan", records: rows[topic.name], isRows: true})
	}
	return readings, nil
}

// printedRecords runs a command, and returns the records that it has printed, by topic.
func printedRecords(a *app, args ...string) (map[string][]record, error) {
	output, err := a.runCLI(append(args, "--json")...)
	if err != nil {
		return nil, err
	}
	records := make(map[string][]record)
	for line := range bytes.Lines(output) {
		var printed struct {
			Topic       string
			Key, Value  *string
			KeyBase64   []byte `json:"key_base64"`
			ValueBase64 []byte `json:"value_base64"`
		}
		if err := json.Unmarshal(line, &printed); err != nil {
			return nil, fmt.Errorf("leat %q has printed %q: %w", args, line, err)
		}
		r := record{printed.KeyBase64, printed.ValueBase64}
		if printed.Key != nil {
			r.key = []byte(*printed.Key)
		}
		if printed.Value != nil {
			r.value = []byte(*printed.Value)
		}
		records[printed.Topic] = append(records[printed.Topic], r)
	}
	return records, nil
}

func names(topics []topic) (names []string) {
	for _, t := range topics {
		names = append(names, t.name)
	}
	return names
}
