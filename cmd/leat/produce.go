package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin/partitioner"
)

const (
	defaultRecordBytesMax = 1 << 20
	recordBytesMaxMax     = 256 << 20 // the most that a leat topic can allow
	batchOverheadBytes    = 4 << 10   // generous overhead of a single-record batch
	batchBytesDefault     = 1_000_012 // kgo's default, which Kafka and leat topics accept by default
	batchBytesMin         = 512       // kgo's minimum
	producerBufferBytes   = 64 << 20
	deliveryTimeoutMin    = 2 * time.Minute // Kafka's delivery.timeout.ms
	deliveryRetries       = 50
)

// produceConfig holds the flags of produce.
type produceConfig struct {
	producerFlags
	input          string // lines or json
	encoding       string // of the input
	delimiter      string
	hasDelimiter   bool
	keySeparator   string
	key            string
	hasKey         bool
	headers        []string // name=value
	partition      int32    // -1: by key
	emptyNull      bool
	rate           float64
	maxRecordBytes byteSize
	create         bool
	offsets        bool
}

// produced is the JSON output of produce.
type produced struct {
	Topic   string `json:"topic"`
	Records int64  `json:"records"`
	Bytes   int64  `json:"bytes"` // of keys, values and headers
}

func (a *app) produceCommand() *cobra.Command {
	c := produceConfig{maxRecordBytes: defaultRecordBytesMax}
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Produce records from stdin",
		Long: "Produce writes each line of stdin as the value of a record. With --input json, each line is a record\n" +
			"in the format of \"leat consume --json\". It exits at the end of the input, once all records are\n" +
			"acknowledged. It stops at the first record that fails, or if the brokers acknowledge nothing for\n" +
			"--timeout (2 minutes if that flag is not set).",
		Example: "  echo hello | leat produce orders\n" +
			"  echo ada:lamp | leat produce orders --key-separator : --header source=web\n" +
			"  leat consume orders --json --read-committed --exit-at-end | leat produce copy --input json",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeTopic,
	}
	f := cmd.Flags()
	f.StringVarP(&c.input, "input", "i", "lines", "input format: lines or json")
	f.StringVar(&c.encoding, "encoding", encodingAuto, "input encoding: auto (UTF-8, or as the byte-order mark indicates), a name such as latin1, or binary "+
		"(raw bytes)")
	f.StringVarP(&c.delimiter, "delimiter", "D", `\n`, `literal record delimiter; supports the escapes \n, \t, \0, \xHH (default line endings, including \r\n)`)
	f.StringVarP(&c.keySeparator, "key-separator", "K", "", "split each line into key and value at this `text`")
	f.StringVarP(&c.key, "key", "k", "", "`key` for records that have none")
	f.StringArrayVarP(&c.headers, "header", "H", nil, "add the header `name=value`; may be repeated")
	f.Int32VarP(&c.partition, "partition", "p", -1, "produce to this `partition`, regardless of the key")
	f.BoolVar(&c.emptyNull, "empty-is-null", false, "produce an empty value as null (a tombstone in a compacted topic)")
	f.Float64Var(&c.rate, "rate", 0, "maximum `records` per second")
	f.Var(&c.maxRecordBytes, "max-record-bytes", "reject larger records")
	f.BoolVar(&c.create, "create", false, "create the topic if it does not exist")
	f.BoolVar(&c.offsets, "offsets", false, "print partition and offset of each record")
	c.producerFlags.add(cmd)
	completeWords(cmd, "input", "lines", "json")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error {
		c.hasKey, c.hasDelimiter = f.Changed("key"), f.Changed("delimiter")
		return a.produce(ctx, args[0], &c)
	})
	return cmd
}

// reader returns a recordReader for r, or a usageError.
func (c *produceConfig) reader(r io.Reader) (*recordReader, error) {
	delimiter, err := unescaped(c.delimiter)
	if err != nil {
		return nil, usagef("--delimiter: %w", err)
	}
	separator, err := unescaped(c.keySeparator)
	if err != nil {
		return nil, usagef("--key-separator: %w", err)
	}
	switch {
	case delimiter == "":
		return nil, usagef("--delimiter must not be empty")
	case c.input != "lines" && c.input != "json":
		return nil, usagef("--input %q must be lines or json", c.input)
	case c.input == "json" && (separator != "" || c.emptyNull):
		return nil, usagef("--key-separator and --empty-is-null require --input lines")
	case separator != "" && c.hasKey:
		return nil, usagef("--key and --key-separator are mutually exclusive")
	case c.maxRecordBytes < 1 || c.maxRecordBytes > recordBytesMaxMax:
		return nil, usagef("--max-record-bytes must be from 1 to %d", recordBytesMaxMax)
	case c.partition < -1:
		return nil, usagef("--partition must not be negative")
	case c.rate < 0:
		return nil, usagef("--rate must not be negative")
	}
	if !c.hasDelimiter && c.encoding != encodingBinary {
		delimiter = "" // any line ending
	}
	if r, err = decodeInput(r, c.encoding); err != nil {
		return nil, usagef("--encoding %w", err)
	}
	rr := newRecordReader(r, delimiter, int(c.maxRecordBytes))
	rr.json, rr.emptyNull, rr.isText = c.input == "json", c.emptyNull, c.encoding == encodingAuto
	if separator != "" {
		rr.separator = []byte(separator)
	}
	return rr, nil
}

// retryOption bounds how long a record is retried. kgo measures the delivery timeout from the
// record's timestamp, which JSON input supplies. JSON records therefore get a retry count instead,
// large enough for a broker to restart.
func (c *produceConfig) retryOption(timeout time.Duration) kgo.Opt {
	if c.input == "json" {
		return kgo.RecordRetries(deliveryRetries)
	}
	return kgo.RecordDeliveryTimeout(max(timeout, deliveryTimeoutMin))
}

func (c *produceConfig) recordHeaders() ([]kgo.RecordHeader, error) {
	var out []kgo.RecordHeader
	for _, h := range c.headers {
		name, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, usagef("--header %q must have the form name=value", h)
		}
		out = append(out, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return out, nil
}

func (a *app) produce(ctx context.Context, topic string, c *produceConfig) error {
	reader, err := c.reader(a.stdin)
	if err != nil {
		return err
	}
	headers, err := c.recordHeaders()
	if err != nil {
		return err
	}
	opts, err := c.producerFlags.options()
	if err != nil {
		return err
	}
	var batchBytes atomic.Int32 // set once the topic's limit is known, before the first record
	batchBytes.Store(batchBytesDefault)
	client, err := a.connect(ctx, append(opts,
		kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(partitioner.ByChoice(kgo.StickyKeyPartitioner(nil))),
		kgo.ProducerBatchMaxBytesFn(func(string) int32 { return batchBytes.Load() }),
		kgo.BrokerMaxWriteBytes(max(100<<20, int32(c.maxRecordBytes)+1<<20)),
		kgo.MaxBufferedBytes(producerBufferBytes+int(c.maxRecordBytes)),
		c.retryOption(a.client.timeout),
	)...)
	if err != nil {
		return err
	}
	defer client.Close()
	partitions, err := a.ensureTopic(ctx, client, topic, c.create)
	if err != nil {
		return err
	}
	if int(c.partition) >= partitions {
		return fmt.Errorf("topic %q has no partition %d: it has %d", topic, c.partition, partitions)
	}
	rules := a.topicRules(ctx, client, topic)
	batchBytes.Store(c.batchBytes(&rules))

	p, others := production{topic: topic, reader: reader}, []any{a.stdin}
	if c.offsets {
		p.report, others = a.printStored, append(others, a.stdout)
	}
	p.bar = a.progress(-1, "records", others...)
	defer p.bar.end()
	err = a.produceAll(ctx, client, reader, &p, func(r *kgo.Record) error {
		if r.Key == nil && c.hasKey {
			r.Key = []byte(c.key)
		}
		r.Headers = append(r.Headers, headers...)
		if c.partition >= 0 {
			r.Partition = c.partition
		}
		if int(r.Partition) >= partitions {
			return fmt.Errorf("topic %q has no partition %d: it has %d", topic, r.Partition, partitions)
		}
		return rules.check(r, time.Now())
	}, newPace(c.rate))
	p.bar.end()
	if p.warning != "" {
		fmt.Fprintf(a.stderr, "hint: %s\n", p.warning)
	}
	if _, stalled := errors.AsType[*stallError](err); stalled || errors.Is(err, kgo.ErrRecordTimeout) || errors.Is(err, kgo.ErrRecordRetries) || errors.Is(err, kerr.KafkaStorageError) {
		err = withFullDisks(ctx, client, topic, partitions, err)
	}
	p.mu.Lock() // after a stall, late acknowledgements can still arrive
	done, stored := produced{topic, p.records, p.bytes}, p.stored()
	p.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w; %s", err, stored)
	}
	if c.offsets {
		return nil
	}
	return a.print(done, func(w io.Writer) { fmt.Fprintf(w, "stored %d records in %s\n", done.Records, topic) })
}

// batchBytes returns the batch size limit: enough for the largest record, but at most the topic's
// max.message.bytes, which kgo does not take into account.
func (c *produceConfig) batchBytes(rules *topicRules) int32 {
	longest := max(batchBytesDefault, int32(c.maxRecordBytes)+batchOverheadBytes)
	if rules.batchBytesMax > 0 {
		return min(longest, max(rules.batchBytesMax, batchBytesMin))
	}
	if c.maxRecordBytes == defaultRecordBytesMax {
		return batchBytesDefault
	}
	return longest
}
