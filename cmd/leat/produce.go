package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/charset"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

const (
	defaultRecordBytesMax = 1 << 20
	recordBytesMaxMax     = 256 << 20 // the most that a leat topic can allow
	batchOverheadBytes    = 4 << 10   // generous overhead of a single-record batch
	batchBytesDefault     = 1_000_012 // kgo's default, which Kafka and leat topics accept by default
	batchBytesMin         = 512       // kgo's minimum
	producerBufferBytes   = 64 << 20
	deliveryTimeoutMin    = 2 * time.Minute // Kafka's delivery.timeout.ms
	signalDelay           = 100 * time.Millisecond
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
	maxRecordBytes settings.ByteSize
	create         bool
	offsets        bool
}

// produced is the JSON output of produce.
type produced struct {
	Topic   string `json:"topic"`
	Records int64  `json:"records"`
	Bytes   int64  `json:"bytes"` // of keys, values and headers
}

// produceCommand returns the command "leat produce".
//
// If you interrupt the command, it finishes sending what it has read, and reports how many records were
// stored. produce limits each JSON line to --max-record-bytes (1 MiB). Base64 enlarges binary records,
// so raise the limit for records above 750 KB.
func (a *app) produceCommand() *cobra.Command {
	c := produceConfig{maxRecordBytes: defaultRecordBytesMax}
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Produce records from stdin",
		Long: "Produce writes each line of stdin as the value of a record. With --input json, each line is a record\n" +
			"in the format of \"leat consume --json\". It exits at the end of the input, once all records are\n" +
			"acknowledged. It stops at the first record that fails, or if the brokers acknowledge nothing for\n" +
			"--timeout (2 minutes if that flag is not set).\n\n" + shapeHelp,
		Example: "  echo hello | leat produce orders\n" +
			"  echo ada:lamp | leat produce orders --key-separator : --header source=web\n" +
			"  leat consume orders --json --exit-at-end | leat produce copy --input json",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeTopic,
	}
	f := cmd.Flags()
	f.StringVarP(&c.input, "input", "i", "lines", "input format: lines or json")
	f.StringVar(&c.encoding, "encoding", charset.Auto, "input encoding: auto (UTF-8, or as the byte-order mark indicates), a name such as latin1, or binary "+
		"(raw bytes)")
	f.StringVarP(&c.delimiter, "delimiter", "D", `\n`, `literal record delimiter; supports the escapes \n, \t, \0, \xHH (default line endings, including \r\n)`)
	f.StringVarP(&c.keySeparator, "key-separator", "K", "", "split each line into key and value at this `text`")
	f.StringVarP(&c.key, "key", "k", "", "`key` for records that have none")
	f.StringArrayVarP(&c.headers, "header", "H", nil, "add the header `name=value`; may be repeated")
	f.Int32VarP(&c.partition, "partition", "p", -1, "produce to this `partition` regardless of the key; -1 chooses by key")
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

// reader returns a recordReader for r, or a UsageError.
func (c *produceConfig) reader(r io.Reader) (*recordReader, error) {
	delimiter, err := unescaped(c.delimiter)
	if err != nil {
		return nil, cli.Usagef("--delimiter: %w", err)
	}
	separator, err := unescaped(c.keySeparator)
	if err != nil {
		return nil, cli.Usagef("--key-separator: %w", err)
	}
	switch {
	case delimiter == "":
		return nil, cli.Usagef("--delimiter must not be empty")
	case c.input != "lines" && c.input != "json":
		return nil, cli.Usagef("--input %q must be lines or json", c.input)
	case c.input == "json" && (separator != "" || c.emptyNull):
		return nil, cli.Usagef("--key-separator and --empty-is-null require --input lines")
	case separator != "" && c.hasKey:
		return nil, cli.Usagef("--key and --key-separator are mutually exclusive")
	case c.maxRecordBytes < 1 || c.maxRecordBytes > recordBytesMaxMax:
		return nil, cli.Usagef("--max-record-bytes must be from 1 to %d", recordBytesMaxMax)
	case c.partition < -1:
		return nil, cli.Usagef("--partition must not be negative")
	case c.rate < 0:
		return nil, cli.Usagef("--rate must not be negative")
	}
	if !c.hasDelimiter && c.encoding != charset.Binary {
		delimiter = "" // any line ending
	}
	var text *charset.Reader
	if c.encoding != charset.Binary {
		text, err = charset.NewReader(r, c.encoding)
		if err != nil {
			return nil, cli.Usagef("--encoding %w", err)
		}
		r = text
	}
	rr := newRecordReader(r, delimiter, int(c.maxRecordBytes))
	rr.json, rr.emptyNull = c.input == "json", c.emptyNull
	rr.text = text
	if separator != "" {
		rr.separator = []byte(separator)
	}
	return rr, nil
}

func (c *produceConfig) recordHeaders() ([]kgo.RecordHeader, error) {
	var out []kgo.RecordHeader
	for _, h := range c.headers {
		name, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, cli.Usagef("--header %q must have the form name=value", h)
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
		kgo.RecordPartitioner(adminclient.PartitionByChoice(kgo.StickyKeyPartitioner(nil))),
		kgo.ProducerBatchMaxBytesFn(func(string) int32 { return batchBytes.Load() }),
		kgo.BrokerMaxWriteBytes(max(100<<20, int32(c.maxRecordBytes)+1<<20)),
		kgo.MaxBufferedBytes(producerBufferBytes+int(c.maxRecordBytes)),
		kgo.RecordDeliveryTimeout(max(a.client.timeout, deliveryTimeoutMin)),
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
	reader.shapes, err = adminclient.TopicShapes(ctx, client, topic, a.client.timeout)
	if err != nil {
		return err
	}
	if reader.shapes.HasStreams() {
		return annotate(errOnlyStreams, "", "topic %q", topic)
	}
	rules.shape = reader.shapes.Key
	key, err := adminclient.ParseKey(rules.shape, c.key)
	if c.hasKey && err != nil {
		return cli.Usagef("--key %q %w", c.key, err)
	}
	batchBytes.Store(c.batchBytes(&rules))

	p, others := production{topic: topic, reader: reader}, []any{a.stdin}
	if c.offsets {
		others = append(others, a.Stdout)
		p.report = func(r *kgo.Record) error {
			if c.acks == "0" {
				r.Offset = -1 // without a response, kgo counts from 0
			}
			return a.printStored(r)
		}
	}
	p.bar = a.progress(-1, "records", others...)
	defer p.bar.end()
	announceTombstones := sync.OnceFunc(func() {
		p.bar.clear()
		a.announce("topic", topic, "The input has null values. Each deletes its key, and in a table its row.")
	})
	err = a.produceAll(ctx, client, reader, &p, func(r *kgo.Record) error {
		if r.Value == nil && rules.needsKeys {
			announceTombstones()
		}
		if r.Key == nil && c.hasKey {
			r.Key = key
		}
		r.Headers = append(r.Headers, headers...)
		if c.partition >= 0 || rules.isTable { // the key of a row decides, whichever partition it came from
			r.Partition = c.partition
		}
		if int(r.Partition) >= partitions {
			return fmt.Errorf("topic %q has no partition %d: it has %d", topic, r.Partition, partitions)
		}
		return rules.check(r, time.Now())
	}, newPace(c.rate))
	p.bar.end()
	if p.warning != "" {
		fmt.Fprintf(a.Stderr, "hint: %s\n", p.warning)
	}
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = errInterrupted // run would replace the whole message, with its counts
	}
	done, stored := p.end()
	if err != nil {
		return fmt.Errorf("%w; %s", err, stored)
	}
	if c.offsets {
		return nil
	}
	return a.Print(done, func(w io.Writer) { fmt.Fprintf(w, "stored %d records in %s\n", done.Records, topic) })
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

// producerFlags holds the flags shared by the commands that produce.
type producerFlags struct {
	compression string
	acks        string
}

var compressions = []struct {
	name  string
	codec func() kgo.CompressionCodec
}{
	{"none", kgo.NoCompression}, {"gzip", kgo.GzipCompression}, {"snappy", kgo.SnappyCompression},
	{"lz4", kgo.Lz4Compression}, {"zstd", kgo.ZstdCompression},
}

func compressionNames() (names []string) {
	for _, c := range compressions {
		names = append(names, c.name)
	}
	return names
}

func (p *producerFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&p.compression, "compression", "z", "none", "compression `codec`: "+strings.Join(compressionNames(), ", "))
	cmd.Flags().StringVar(&p.acks, "acks", "all", "acknowledgement `level`: all waits for the in-sync replicas, 1 for the leader, and 0 for nothing")
	completeWords(cmd, "compression", compressionNames()...)
	completeWords(cmd, "acks", "all", "1", "0")
}

// options returns the client's options, or a UsageError.
func (p *producerFlags) options() ([]kgo.Opt, error) {
	i := slices.Index(compressionNames(), p.compression)
	if i < 0 {
		return nil, cli.Usagef("--compression %q must be one of %s", p.compression, strings.Join(compressionNames(), ", "))
	}
	o := []kgo.Opt{kgo.ProducerBatchCompression(compressions[i].codec())}
	switch p.acks {
	case "all", "-1":
		return append(o, kgo.RequiredAcks(kgo.AllISRAcks())), nil
	case "1":
		return append(o, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()), nil
	case "0":
		return append(o, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite()), nil
	}
	return nil, cli.Usagef("--acks %q must be all, 1 or 0", p.acks)
}

// stored is a record in the JSON output of produce --offsets.
type stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // -1 with --acks 0
}

// production tracks the outcome of the records of one produce command.
type production struct {
	topic   string
	reader  *recordReader
	bar     *progress
	report  func(*kgo.Record) error // prints an acknowledged record; may be nil
	warning string                  // warning about the input

	mu      sync.Mutex
	records int64 // acknowledged
	bytes   int64
	err     error // the first error
	failed  int64 // 1-based input position of the first rejected record; 0 if none
	// pending counts the records without an outcome. progress is the time of the last outcome, or
	// when the first record became pending.
	pending  int64
	progress time.Time
}

// end returns the result and its description. After a stall or an interrupt, acknowledgements can
// still arrive. The result does not count them, so they are not printed.
func (p *production) end() (produced, string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report = nil
	text := p.stored()
	if p.pending > 0 {
		text += fmt.Sprintf("; %d pending records may or may not be stored", p.pending)
	}
	return produced{p.topic, p.records, p.bytes}, text
}

// stored describes how much of the input was stored: all records before the failed one, and those
// that were in flight after it.
func (p *production) stored() string {
	if p.failed == 0 || p.records < p.failed {
		return fmt.Sprintf("%d records were stored", p.records)
	}
	return fmt.Sprintf("the %d records before it were stored, and %d after it", p.failed-1, p.records-p.failed+1)
}

// produceAll passes each record of reader to prepare and produces it, until the input ends, ctx is
// done or a record fails. It then waits for the records in flight, for at most --timeout after ctx
// is done. The error is a *waiting.StallError if the brokers stop acknowledging.
func (a *app) produceAll(ctx context.Context, client *kgo.Client, reader *recordReader, p *production, prepare func(*kgo.Record) error, pace pace) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// Detached from ctx, so that records already read are still delivered after an interrupt.
	sending, stall := context.WithCancelCause(context.WithoutCancel(ctx))
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stall(nil)
	watch.Go(func() {
		if err := p.awaitStall(sending, a.stallLimit()); err != nil {
			stall(err)
			stop(err)
		}
	})
	type input struct {
		r   *kgo.Record
		at  int64
		odd string
		err error
	}
	inputs, ended := make(chan input), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			r, at, err := reader.next()
			// Ctrl-C also ends the writer of a pipe, usually within a line, and the signal can arrive later.
			if reader.partial && len(reader.ahead) == 0 && !errors.Is(err, io.EOF) && base.Sleep(reading, base.SystemClock{}, signalDelay) != nil {
				return
			}
			select {
			case inputs <- input{r, at, reader.warning, err}:
			case <-reading.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	defer func() {
		stop(nil)
		a.endInput(ended)
	}()

	err := func() error {
		for n := int64(1); ; n++ {
			var in input
			select {
			case in = <-inputs:
			case <-reading.Done():
				return context.Cause(reading)
			}
			p.warning = in.odd
			if errors.Is(in.err, io.EOF) {
				return nil
			}
			if in.err != nil {
				return in.err
			}
			if err := prepare(in.r); err != nil {
				return fmt.Errorf("%s: %w", reader.position(in.at), err)
			}
			if err := pace.wait(reading); err != nil {
				return context.Cause(reading)
			}
			p.sending()
			client.Produce(sending, in.r, func(r *kgo.Record, err error) {
				if err != nil && sending.Err() != nil {
					return // abandoned; the stall is the error
				}
				if err := p.done(r, n, in.at, err); err != nil {
					stop(err)
				}
			})
		}
	}()
	if ferr := a.flush(ctx, sending, client); sending.Err() != nil {
		err = context.Cause(sending)
	} else if ferr != nil && err == nil {
		err = fmt.Errorf("waiting for acknowledgements: %w", ferr)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failed != 0 || err == nil { // the first failure in input order, which may not be the first reported
		err = p.err
	}
	return err
}

// flush waits for all acknowledgements until limit is done, but for at most --timeout after ctx is
// done.
func (a *app) flush(ctx, limit context.Context, client *kgo.Client) error {
	interruptible, interrupt := context.WithCancel(limit)
	defer interrupt()
	defer context.AfterFunc(ctx, interrupt)()
	if err := client.Flush(interruptible); err == nil || ctx.Err() == nil {
		return err
	}
	grace, cancel := a.withTimeout(limit)
	defer cancel()
	return client.Flush(grace)
}

// done records the outcome of the nth record, which came from input position at. A returned error
// stops the command.
func (p *production) done(r *kgo.Record, n, at int64, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer func() { p.pending, p.progress = p.pending-1, time.Now() }() // after report, which can block
	if err != nil {
		err = fmt.Errorf("%s: topic %q partition %d: %w", p.reader.position(at), p.topic, r.Partition, adminclient.ExplainProduce(p.topic, err))
		if p.failed == 0 || n < p.failed {
			p.failed, p.err = n, err
		}
		return err
	}
	p.records++
	p.bytes += decodebudget.PayloadBytes(r)
	p.bar.add(1)
	if p.report != nil {
		err = p.report(r)
	}
	if p.err == nil {
		p.err = err
	}
	return err
}

func (a *app) printStored(r *kgo.Record) error {
	if a.Json {
		return a.JsonEncoder().Encode(stored{r.Topic, r.Partition, r.Offset})
	}
	_, err := fmt.Fprintf(a.Stdout, "%d\t%d\n", r.Partition, r.Offset)
	return err
}

// endInput waits for the goroutine that reads stdin, which has been cancelled. A blocked read of a
// terminal or pipe cannot be interrupted, and is left to process exit.
func (a *app) endInput(ended <-chan struct{}) {
	if _, ok := a.stdin.(*os.File); ok {
		return
	}
	if c, ok := a.stdin.(io.Closer); ok {
		_ = c.Close() // unblocks the read; the rest is discarded
	}
	<-ended
}

// stallLimit returns --timeout if it is set. The default is long enough for a broker to restart.
func (a *app) stallLimit() time.Duration {
	if a.client.flags != nil && a.client.flags.Changed("timeout") {
		return a.client.timeout
	}
	return max(a.client.timeout, deliveryTimeoutMin)
}

// sending counts a record that is handed to the client.
func (p *production) sending() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending++
	if p.pending == 1 {
		p.progress = time.Now()
	}
}

// awaitStall returns a *waiting.StallError when records have been pending for limit without any outcome, or nil
// when ctx ends.
func (p *production) awaitStall(ctx context.Context, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		p.mu.Lock()
		pending, left := p.pending, limit-time.Since(p.progress)
		p.mu.Unlock()
		switch {
		case pending == 0:
			timer.Reset(limit)
		case left > 0:
			timer.Reset(left)
		default:
			return &waiting.StallError{Topic: p.topic, Limit: limit}
		}
	}
}
