package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/semaphore"
)

// benchProduceConfig holds the flags of bench produce.
type benchProduceConfig struct {
	benchConfig
	producerFlags
	size              byteSize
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
			return usagef("--size must be from 0 to %d", recordBytesMaxMax)
		case c.inFlight < 1 || c.inFlight > 1_000_000:
			return usagef("--in-flight must be from 1 to 1000000")
		case c.rate < 0 || c.linger < 0:
			return usagef("--rate and --linger must not be negative")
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
	return a.print(r, r.write)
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
