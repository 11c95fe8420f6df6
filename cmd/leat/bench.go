package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/bytesize"
)

const defaultBenchTopic = "leat-bench"

// benchConfig holds the flags shared by the benchmarks.
type benchConfig struct {
	topic    string
	records  int64
	duration time.Duration
}

func (c *benchConfig) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&c.topic, "topic", defaultBenchTopic, "`topic` to use")
	cmd.Flags().Int64VarP(&c.records, "records", "n", 0, "stop after this many `records`")
	cmd.Flags().DurationVarP(&c.duration, "duration", "d", 0, "stop after this duration (default 10s without --records)")
}

// validate applies defaults, or returns a UsageError.
func (c *benchConfig) validate() error {
	if c.records < 0 || c.duration < 0 {
		return cli.Usagef("--records and --duration must not be negative")
	}
	if c.records == 0 && c.duration == 0 {
		c.duration = 10 * time.Second
	}
	return nil
}

// withDuration returns a context that is done after --duration.
func (c *benchConfig) withDuration(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.duration == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, c.duration)
}

// total returns the total for a progress bar, or -1 if it is unknown.
func (c *benchConfig) total() int64 {
	if c.records == 0 {
		return -1
	}
	return c.records
}

// benchResult is the JSON output of a benchmark.
type benchResult struct {
	Workload         string       `json:"workload"` // produce or consume
	Topic            string       `json:"topic"`
	Records          int64        `json:"records"`
	Bytes            int64        `json:"bytes"` // keys and values
	Seconds          float64      `json:"seconds"`
	RecordsPerSecond float64      `json:"records_per_second"`
	MiBPerSecond     float64      `json:"mib_per_second"`
	Latency          benchLatency `json:"latency_ms"`
}

// benchLatency is the acknowledgement or fetch latency in milliseconds.
type benchLatency struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Max  float64 `json:"max"`
}

func newBenchResult(workload, topic string, records, bytes int64, took time.Duration, l *latencies) *benchResult {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	s := max(took.Seconds(), 1e-9)
	return &benchResult{
		Workload: workload, Topic: topic, Records: records, Bytes: bytes, Seconds: took.Seconds(),
		RecordsPerSecond: float64(records) / s, MiBPerSecond: float64(bytes) / s / (1 << 20),
		Latency: benchLatency{ms(l.percentile(50)), ms(l.percentile(99)), ms(l.percentile(99.9)), ms(l.percentile(100))},
	}
}

func (r *benchResult) write(w io.Writer) {
	fmt.Fprintf(w, "%d records, %s in %.2f s: %.0f records/s, %.1f MiB/s\n", r.Records, bytesize.Format(r.Bytes), r.Seconds, r.RecordsPerSecond, r.MiBPerSecond)
	what := "ack latency"
	if r.Workload == "consume" {
		what = "fetch latency"
	}
	fmt.Fprintf(w, "%s: p50 %.3f ms, p99 %.3f ms, p99.9 %.3f ms, max %.3f ms\n", what, r.Latency.P50, r.Latency.P99, r.Latency.P999, r.Latency.Max)
}

func (a *app) benchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure produce and consume throughput and latency",
	}
	cmd.AddCommand(a.benchProduceCommand(), a.benchConsumeCommand())
	return cmd
}

// benchRetentionMillis is the retention of a topic that a benchmark creates: one day.
const benchRetentionMillis = "86400000"

// benchTopic creates the topic if it is missing, and reports whether it did.
func (a *app) benchTopic(ctx context.Context, client *kgo.Client, topic string, partitions int32, replicationFactor int16) (created bool, err error) {
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	r, err := kadm.NewClient(client).CreateTopic(within, partitions, replicationFactor, map[string]*string{"retention.ms": new(benchRetentionMillis)}, topic)
	switch {
	case err == nil:
		created = true
	case r.Err != kerr.TopicAlreadyExists:
		return false, annotate(err, r.ErrMessage, "creating topic %q", topic)
	}
	_, err = a.ensureTopic(ctx, client, topic, true) // waits for the metadata to propagate
	return created, err
}

// benchProduceConfig holds the flags of bench produce.
type benchProduceConfig struct {
	benchConfig
	producerFlags
	size              settings.ByteSize
	partitions        int32
	replicationFactor int16
	inFlight          int
	rate              float64
	linger            time.Duration
	deleteTopic       bool
}

func (a *app) benchProduceCommand() *cobra.Command {
	c := benchProduceConfig{size: 1024}
	cmd := &cobra.Command{
		Use:   "produce",
		Short: "Measure produce throughput and acknowledgement latency",
		Example: "  leat bench produce --size 100 --duration 30s\n" +
			"  leat bench produce --in-flight 1 --records 10000   # a synchronous producer",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	c.benchConfig.addFlags(cmd)
	f.VarP(&c.size, "size", "s", "size of each record's random value")
	f.Int32VarP(&c.partitions, "partitions", "p", 6, "number of `partitions`, if the topic is created")
	f.Int16VarP(&c.replicationFactor, "replication-factor", "r", -1, "number of `replicas`, if the topic is created; -1 is the broker default")
	f.IntVar(&c.inFlight, "in-flight", 10_000, "maximum number of unacknowledged `records`")
	f.Float64Var(&c.rate, "rate", 0, "maximum `records` per second")
	f.DurationVar(&c.linger, "linger", 0, "time to wait for more records before sending (linger.ms)")
	f.BoolVar(&c.deleteTopic, "delete", false, "delete the topic afterwards, if this command created it")
	c.producerFlags.add(cmd)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch {
		case c.size < 0 || c.size > recordBytesMaxMax:
			return cli.Usagef("--size must be from 0 to %d", recordBytesMaxMax)
		case c.inFlight < 1 || c.inFlight > 1_000_000:
			return cli.Usagef("--in-flight must be from 1 to 1000000")
		case c.rate < 0 || c.linger < 0:
			return cli.Usagef("--rate and --linger must not be negative")
		}
		return c.validate()
	}
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error { return a.benchProduce(ctx, &c) })
	return cmd
}

func (a *app) benchProduce(ctx context.Context, c *benchProduceConfig) (err error) {
	opts, err := c.producerFlags.options()
	if err != nil {
		return err
	}
	client, err := a.connect(ctx, append(opts,
		kgo.DefaultProduceTopic(c.topic),
		kgo.MaxBufferedRecords(c.inFlight+1), // a record still counts while its callback runs
		kgo.MaxBufferedBytes(producerBufferBytes+int(c.size)),
		kgo.ProducerBatchMaxBytes(max(1_000_012, int32(c.size)+batchOverheadBytes)),
		kgo.BrokerMaxWriteBytes(max(100<<20, int32(c.size)+1<<20)),
		kgo.ProducerLinger(c.linger),
		kgo.RecordDeliveryTimeout(max(a.client.timeout, deliveryTimeoutMin)),
	)...)
	if err != nil {
		return err
	}
	defer client.Close()
	created, err := a.benchTopic(ctx, client, c.topic, c.partitions, c.replicationFactor)
	if err != nil {
		return err
	}
	if created && c.deleteTopic {
		defer func() {
			within, cancel := a.withTimeout(context.WithoutCancel(ctx))
			defer cancel()
			adm := kadm.NewClient(client)
			r, derr := adm.DeleteTopic(within, c.topic)
			if derr == nil {
				awaitTopics(within, adm, []string{c.topic}, func(d kadm.TopicDetail) bool { return d.Err != nil })
			}
			err = errors.Join(err, annotate(derr, r.ErrMessage, "deleting topic %q", c.topic))
		}()
	}
	value := make([]byte, c.size)
	if _, err := rand.Read(value); err != nil {
		return err
	}
	l := newLatencies()
	bar := a.progress(c.total(), "records")
	defer bar.end()
	began := time.Now()
	n, err := a.produceLoad(ctx, client, c, value, l, bar)
	took := time.Since(began)
	bar.end()
	if err != nil {
		return err
	}
	r := newBenchResult("produce", c.topic, n, n*int64(c.size), took, l)
	return a.Print(r, r.write)
}

// produceLoad produces until the duration or record count is reached or a record fails, and then
// waits for all acknowledgements. If interrupted, it returns the count so far.
func (a *app) produceLoad(ctx context.Context, client *kgo.Client, c *benchProduceConfig, value []byte, l *latencies, bar *progress) (n int64, err error) {
	producing, stop := c.withDuration(ctx)
	defer stop()
	var mu sync.Mutex // guards n and err
	pace := newPace(c.rate)
	// The client also limits buffered records, but waiting for that limit must not count as
	// latency.
	inFlight := semaphore.NewWeighted(int64(c.inFlight))
	for i := int64(0); (c.records == 0 || i < c.records) && pace.wait(producing) == nil && inFlight.Acquire(producing, 1) == nil; i++ {
		begin := time.Now()
		client.Produce(producing, &kgo.Record{Value: value}, func(_ *kgo.Record, perr error) {
			defer inFlight.Release(1)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case perr == nil:
				n++
				l.add(time.Since(begin))
				bar.add(1)
			case producing.Err() == nil:
				err = fmt.Errorf("topic %q after %d records: %w", c.topic, n, perr)
				stop()
			}
		})
	}
	flushing, cancel := context.WithTimeout(context.WithoutCancel(ctx), deliveryTimeoutMin)
	defer cancel()
	ferr := a.flush(ctx, flushing, client)
	mu.Lock()
	defer mu.Unlock()
	return n, errors.Join(err, ferr)
}

func (a *app) benchConsumeCommand() *cobra.Command {
	var c benchConfig
	var batchBytesMax settings.ByteSize
	cmd := &cobra.Command{
		Use:     "consume",
		Short:   "Measure consume throughput, from the earliest to the latest offset",
		Example: "  leat bench consume --topic orders\n  leat bench consume --records 1000000 --json",
		Args:    cobra.NoArgs,
	}
	c.addFlags(cmd)
	decodebudget.AddFlag(cmd.Flags(), &batchBytesMax)
	cmd.PreRunE = func(*cobra.Command, []string) error { return c.validate() }
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error {
		return a.benchConsume(ctx, &c, decodebudget.New(batchBytesMax))
	})
	return cmd
}

// fetchHook records Fetch latencies.
type fetchHook struct{ l *latencies }

var _ kgo.HookBrokerE2E = fetchHook{}

func (h fetchHook) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.Fetch && e2e.Err() == nil {
		h.l.add(e2e.DurationE2E())
	}
}

// remaining returns the offset ranges of the topic's non-empty partitions.
func (a *app) remaining(ctx context.Context, topic string) (spans, error) {
	client, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	chosen, err := choosePartitions(within, kadm.NewClient(client), []string{topic}, nil)
	if err != nil {
		return nil, err
	}
	left, err := start{kind: fromEarliest}.resolve(within, client, chosen)
	if err != nil {
		return nil, err
	}
	left.dropEmpty()
	if len(left) == 0 {
		return nil, cli.Hintf(fmt.Errorf("topic %q has no records", topic), "run \"leat bench produce\" first")
	}
	return left, nil
}

func (a *app) benchConsume(ctx context.Context, c *benchConfig, budget *decodebudget.Budget) error {
	left, err := a.remaining(ctx, c.topic)
	if err != nil {
		return err
	}
	l := newLatencies()
	client, err := a.connect(ctx, append(budget.Options(), kgo.ConsumePartitions(left.clientOffsets()), kgo.KeepControlRecords(), kgo.WithHooks(fetchHook{l}))...)
	if err != nil {
		return err
	}
	defer client.Close()
	consuming, cancel := c.withDuration(ctx)
	defer cancel()
	bar := a.progress(c.total(), "records")
	defer bar.end()
	var n, bytes int64
	began := time.Now()
	for len(left) > 0 && (c.records == 0 || n < c.records) {
		fetches := client.PollFetches(consuming)
		budget.Release(fetches)
		if consuming.Err() != nil {
			break
		}
		if err := fetchError(fetches); err != nil {
			return err
		}
		before := n
		fetches.EachRecord(func(r *kgo.Record) {
			n++
			bytes += int64(len(r.Key) + len(r.Value))
			left.read(r)
		})
		bar.add(int(n - before))
	}
	took := time.Since(began)
	bar.end()
	r := newBenchResult("consume", c.topic, n, bytes, took, l)
	return a.Print(r, r.write)
}

// latencies is a histogram with two significant digits. It is safe for concurrent use.
type latencies struct {
	mu     sync.Mutex
	counts *hdrhistogram.Histogram
	max    time.Duration // exact, unlike counts.Max
}

func newLatencies() *latencies { return &latencies{counts: hdrhistogram.New(1, math.MaxInt64, 2)} }

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.counts.RecordValue(int64(max(d, 0))) // the range covers every such value
	l.max = max(l.max, d)
}

// percentile returns a percentile, overestimated by less than 1%, or 0 if the histogram is empty.
func (l *latencies) percentile(p float64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return min(time.Duration(l.counts.ValueAtPercentile(p)), l.max)
}
