package matrix

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
)

// client returns a Kafka client, which the caller must close.
func (e *env) client(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(e.addr), kgo.ProducerLinger(0))...)
	e.must(err)
	return c
}

// payload is a value like those of the other workloads.
var payload, _ = json.Marshal(orderOf(0))

func (e *env) produceWithClient(to string, opts ...kgo.Opt) time.Duration {
	c := e.client(opts...)
	defer c.Close()
	records := make([]*kgo.Record, e.n)
	for i := range records {
		records[i] = &kgo.Record{Topic: to, Key: []byte(keyOf(i)), Value: payload}
	}
	return per(e.n, func() { e.must(c.ProduceSync(e.ctx, records...).FirstErr()) })
}

func (e *env) consumeWithClient(opts ...kgo.Opt) time.Duration {
	c := e.client(append(opts, kgo.ConsumeTopics(e.records()))...)
	defer c.Close()
	return per(e.n, func() {
		for left := e.n; left > 0; {
			fetches := c.PollFetches(e.ctx)
			e.must(fetches.Err())
			left -= fetches.NumRecords()
		}
	})
}

// request times a request.
func (e *env) request(req kmsg.Request) time.Duration {
	c := e.client()
	defer c.Close()
	return e.each(func(int) { e.ok(c.Request(e.ctx, req)) })
}

func (e *env) emptyTopic() string {
	return e.newTopic(leat.TopicConfig{Partitions: partitions}).Untyped().Name()
}

// kafkaClient has the workloads of franz-go.
var kafkaClient = []workload{
	{name: "ApiVersions", run: func(e *env) time.Duration { return e.request(kmsg.NewPtrApiVersionsRequest()) }},
	{name: "produce", run: func(e *env) time.Duration { return e.produceWithClient(e.emptyTopic()) }},
	{name: "consume", run: func(e *env) time.Duration { return e.consumeWithClient() }},
	{name: "produce one", run: func(e *env) time.Duration {
		c := e.client(kgo.DefaultProduceTopic(e.emptyTopic()))
		defer c.Close()
		return e.each(func(int) { e.must(c.ProduceSync(e.ctx, &kgo.Record{Value: payload}).FirstErr()) })
	}},
	{name: "produce to a table", floor: "produce", rows: 2, run: func(e *env) time.Duration {
		return e.produceWithClient(e.newTable().Untyped().Topic().Name())
	}},
	{name: "produce with zstd", floor: "produce", run: func(e *env) time.Duration {
		return e.produceWithClient(e.emptyTopic(), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	}},
	{name: "consume committed records", floor: "consume", run: func(e *env) time.Duration {
		return e.consumeWithClient(kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}},
	{name: "transaction", floor: "produce one", rows: 2, run: func(e *env) time.Duration {
		c := e.client(kgo.DefaultProduceTopic(e.emptyTopic()), kgo.TransactionalID(e.name()))
		defer c.Close()
		return e.each(func(int) {
			e.must(c.BeginTransaction())
			e.must(c.ProduceSync(e.ctx, &kgo.Record{Value: payload}).FirstErr())
			e.must(c.EndTransaction(e.ctx, kgo.TryCommit))
		})
	}},
	{name: "OffsetCommit", floor: "produce one", run: func(e *env) time.Duration {
		req := kmsg.NewPtrOffsetCommitRequest()
		t, err := e.log.Topic(e.ctx, e.records())
		e.must(err)
		req.Group, req.Topics = e.name(), []kmsg.OffsetCommitRequestTopic{{Topic: t.Name(), TopicID: t.ID(), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}}}
		return e.request(req)
	}},
	{name: "ListOffsets by time", floor: "ApiVersions", rows: 2, run: func(e *env) time.Duration {
		req := kmsg.NewPtrListOffsetsRequest()
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: e.records()}}
		for n := range int32(partitions) {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: n, CurrentLeaderEpoch: -1, Timestamp: 1})
		}
		return e.request(req)
	}},
	{name: "Metadata", floor: "ApiVersions", run: func(e *env) time.Duration { return e.request(kmsg.NewPtrMetadataRequest()) }},
	{name: "CreateTopics, per 10 topics", floor: "produce one", run: func(e *env) time.Duration {
		c, req := e.client(), kmsg.NewPtrCreateTopicsRequest()
		defer c.Close()
		for range e.n / 200 {
			req.Topics = append(req.Topics, kmsg.CreateTopicsRequestTopic{Topic: e.name(), NumPartitions: 1, ReplicationFactor: 1})
		}
		return per(len(req.Topics)/10, func() { e.ok(c.Request(e.ctx, req)) })
	}},
}

func (e *env) buildCommand() {
	e.listen()
	e.command = filepath.Join(e.t.TempDir(), "leat")
	build := exec.Command("go", "build", "-o", e.command, "./cmd/leat")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		e.t.Fatalf("%v\n%s", err, out)
	}
}

// run runs the command, and discards its output.
func (e *env) run(input []byte, args ...string) {
	var failure bytes.Buffer
	cmd := exec.Command(e.command, append(args, "--brokers", e.addr)...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &failure
	if err := cmd.Run(); err != nil {
		e.t.Fatalf("leat %v: %v\n%s", args, err, &failure)
	}
}

// produceLines times the command for lines with a key and a value.
func (e *env) produceLines(format string, args ...string) time.Duration {
	var input []byte
	for i := range e.n {
		input = fmt.Appendf(input, format, keyOf(i), payload)
	}
	to := e.emptyTopic()
	return per(e.n, func() { e.run(input, append([]string{"produce", to}, args...)...) })
}

// bulk returns a workload whose command handles e.n records.
func bulk(name, floor string, args func(*env) []string) workload {
	return workload{name: name, floor: floor, run: func(e *env) time.Duration {
		args := args(e)
		return per(e.n, func() { e.run(nil, args...) })
	}}
}

// single returns a workload whose command makes a few requests.
func single(name, floor string, args func(*env) []string) workload {
	return workload{name: name, floor: floor, run: func(e *env) time.Duration {
		args := args(e)
		return e.each(func(int) { e.run(nil, args...) })
	}}
}

func (e *env) tableName() string { return e.rows().Untyped().Topic().Name() }

// commands has the workloads of the leat command.
var commands = []workload{
	{name: "produce", run: func(e *env) time.Duration { return e.produceLines("%s\t%s\n", "--key-separator", "\t") }},
	bulk("consume", "", func(e *env) []string { return []string{"consume", e.records(), "--exit-at-end"} }),
	single("topic list", "", func(*env) []string { return []string{"topic", "list"} }),
	{name: "produce --input json", floor: "produce", run: func(e *env) time.Duration {
		return e.produceLines(`{"key":%q,"value":%q}`+"\n", "--input", "json")
	}},
	bulk("consume --json", "consume", func(e *env) []string { return []string{"consume", e.records(), "--exit-at-end", "--json"} }),
	bulk("table scan", "consume", func(e *env) []string { return []string{"table", "scan", e.tableName()} }),
	single("table get", "topic list", func(e *env) []string { return []string{"table", "get", e.tableName(), e.someKey()} }),
	single("table put", "topic list", func(e *env) []string { return []string{"table", "put", e.tableName(), e.someKey(), "{}"} }),
	single("topic describe", "topic list", func(e *env) []string { return []string{"topic", "describe", e.records()} }),
	single("group describe", "topic list", func(e *env) []string { return []string{"group", "describe", e.group()} }),
	single("queue jobs", "topic list", func(e *env) []string { return []string{"queue", "jobs", e.queue(e.n, nil, nil)} }),
	single("consume --count 1", "topic list", func(e *env) []string { return []string{"consume", e.records(), "--count", "1"} }),
}
