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
	recordBytesMaxMax     = 256 << 20 // what a topic of leat can allow
	batchOverheadBytes    = 4 << 10   // what a batch of one record has besides it, amply
	batchBytesDefault     = 1_000_012 // kgo's, which Kafka's and leat's topics take unless they are told otherwise
	batchBytesMin         = 512       // the least that kgo takes
	producerBufferBytes   = 64 << 20
	deliveryTimeoutMin    = 2 * time.Minute // Kafka's delivery.timeout.ms
	deliveryRetries       = 50
)

// produceConfig is what produce's flags say.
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

// produced is how produce tells what it did.
type produced struct {
	Topic   string `json:"topic"`
	Records int64  `json:"records"`
	Bytes   int64  `json:"bytes"` // of keys, values and headers
}

func (a *app) produceCommand() *cobra.Command {
	c := produceConfig{maxRecordBytes: defaultRecordBytesMax}
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Store records that are read from stdin",
		Long: "Produce stores the lines of stdin, each as the value of a record, or what they tell in\n" +
			"JSON, in the form in which \"leat consume --json\" prints records. It ends with stdin, when\n" +
			"all is acknowledged. The first record that fails ends it too, and so do brokers that\n" +
			"acknowledge nothing for --timeout, or for 2 minutes without that flag.",
		Example: "  echo hello | leat produce orders\n" +
			"  echo ada:lamp | leat produce orders --key-separator : --header source=web\n" +
			"  leat consume orders --json --exit-at-end | leat produce copy --input json",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeTopic,
	}
	f := cmd.Flags()
	f.StringVarP(&c.input, "input", "i", "lines", "what stdin has: lines or json")
	f.StringVar(&c.encoding, "encoding", encodingAuto, "what stdin is written in: auto, which is UTF-8 or what a byte-order mark says, a name such as latin1, or binary, for bytes as they are")
	f.StringVarP(&c.delimiter, "delimiter", "D", `\n`, `what is between two records, to the letter; \n, \t, \0, \xHH are characters (default the end of a line, \r\n too)`)
	f.StringVarP(&c.keySeparator, "key-separator", "K", "", "lines are key, this `text`, value")
	f.StringVarP(&c.key, "key", "k", "", "`key` of records that have none of their own")
	f.StringArrayVarP(&c.headers, "header", "H", nil, "add the header `name=value`; may be repeated")
	f.Int32VarP(&c.partition, "partition", "p", -1, "store in this `partition`, whatever the key")
	f.BoolVar(&c.emptyNull, "empty-is-null", false, "store an empty value as null: a tombstone, in a compacted topic")
	f.Float64Var(&c.rate, "rate", 0, "at most so many `records` a second")
	f.Var(&c.maxRecordBytes, "max-record-bytes", "refuse longer records")
	f.BoolVar(&c.create, "create", false, "make the topic if it is missing")
	f.BoolVar(&c.offsets, "offsets", false, "print partition and offset of each record")
	c.producerFlags.add(cmd)
	completeWords(cmd, "input", "lines", "json")
	cmd.RunE = a.does(func(ctx context.Context, args []string) error {
		c.hasKey, c.hasDelimiter = f.Changed("key"), f.Changed("delimiter")
		return a.produce(ctx, args[0], &c)
	})
	return cmd
}

// reader returns what reads records from r, or a usageError.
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
		return nil, usagef("--key-separator and --empty-is-null are for --input lines")
	case separator != "" && c.hasKey:
		return nil, usagef("--key and --key-separator exclude each other")
	case c.maxRecordBytes < 1 || c.maxRecordBytes > recordBytesMaxMax:
		return nil, usagef("--max-record-bytes must be from 1 to %d", recordBytesMaxMax)
	case c.partition < -1:
		return nil, usagef("--partition must not be negative")
	case c.rate < 0:
		return nil, usagef("--rate must not be negative")
	}
	if !c.hasDelimiter && c.encoding != encodingBinary {
		delimiter = "" // the end of a line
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

// patience is for how long a record is tried. The client counts from the timestamp of a
// record, which those in JSON bring along: these are tried a number of times, in which
// brokers that are away can come back.
func (c *produceConfig) patience(timeout time.Duration) kgo.Opt {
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
		c.patience(a.client.timeout),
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
		p.tell, others = a.tellStored, append(others, a.stdout)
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
	if p.odd != "" {
		fmt.Fprintf(a.stderr, "hint: %s\n", p.odd)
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

// batchBytes returns how large batches may be: one of the longest record, and no more than the
// topic's max.message.bytes, as the client fills them whatever the topic.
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
