package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

const (
	// slabRecords is how many record structs are allocated at a time.
	slabRecords = 256
	// warmUpRecords is the number of warm-up records, which pay for connections, metadata and a producer
	// ID before timing starts.
	warmUpRecords = 18
	// memoryInterval is the sampling interval for broker memory under load.
	memoryInterval = 20 * time.Millisecond
	// deletionPause lets a broker free a deleted topic's files before the next round is timed.
	deletionPause = 500 * time.Millisecond
)

// throughputLoad is a workload that produces records at full speed and then consumes them from the start.
type throughputLoad struct {
	nodes   int
	size    size
	records int
	acks    acks
}

// size is a value size with its name in the results.
type size struct {
	name  string
	bytes int
}

func (l throughputLoad) name(verb string) string {
	return fmt.Sprintf("Kafka%s%s/size=%s/partitions=%d", verb, nodesSuffix(l.nodes), l.size.name, partitions) + l.acks.suffix()
}

// run runs the workload on one cluster.
func (l throughputLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) (err error) {
	admin, err := on.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := on.createTopic(ctx, admin, topic, partitions); err != nil {
		return err
	}
	defer func() {
		// Leftover data on disk or in kfake's memory would slow the next round.
		err = errors.Join(err, deleteTopic(ctx, admin, topic), on.pause(ctx, deletionPause))
	}()
	memory := watchMemory(ctx, on)
	err = l.produceAndConsume(ctx, on, topic, r)
	peak, merr := memory.stop()
	r.add(sample{bench: "KafkaMemory" + nodesSuffix(l.nodes) + "/load=" + l.size.name + l.acks.suffix(), system: on.system.name, value: peak, unit: "RSS-MiB"})
	return errors.Join(err, merr)
}

// produceAndConsume also reports the brokers' CPU time per record over both phases, which includes
// any work that a broker defers from one to the other.
func (l throughputLoad) produceAndConsume(ctx context.Context, on *cluster, topic string, r *reporter) error {
	m, err := on.measure()
	if err != nil {
		return err
	}
	records, err := l.produce(ctx, on, topic, r)
	if err != nil {
		return err
	}
	if err := l.consume(ctx, on, topic, records, r); err != nil {
		return err
	}
	return m.endCPU(l.name("ProduceConsume"), records, r)
}

// measurement holds the wall-clock and CPU time at the start of a measurement.
type measurement struct {
	on     *cluster
	start  time.Time
	server time.Duration
}

func (c *cluster) measure() (measurement, error) {
	cpu, err := c.cpuTime()
	return measurement{c, time.Now(), cpu}, err
}

// end records records/s and the brokers' CPU time per record.
func (m measurement) end(name string, records int, r *reporter) error {
	r.addRate(name, m.on.system.name, records, time.Since(m.start))
	return m.endCPU(name, records, r)
}

// endCPU records the brokers' CPU time per record.
func (m measurement) endCPU(name string, records int, r *reporter) error {
	cpu, err := m.on.cpuTime()
	r.add(sample{bench: name, system: m.on.system.name, value: float64((cpu - m.server).Nanoseconds()) / float64(records), unit: "server-ns/record"})
	return err
}

// produce returns the number of records produced, including the warm-up.
func (l throughputLoad) produce(ctx context.Context, on *cluster, topic string, r *reporter) (int, error) {
	c, err := on.client(append(l.acks.options(), kgo.DefaultProduceTopic(topic), kgo.MaxBufferedRecords(bufferedMax))...)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	values := bench.NewValues(l.size.bytes)
	if err := warmUpProducer(ctx, c, values); err != nil {
		return 0, err
	}
	m, err := on.measure()
	if err != nil {
		return 0, err
	}
	if err := produceValues(ctx, c, values, l.records); err != nil {
		return 0, err
	}
	return l.records + warmUpRecords, m.end(l.name("Produce"), l.records, r)
}

func warmUpProducer(ctx context.Context, c *kgo.Client, values *bench.Values) error {
	for range warmUpRecords {
		if err := c.ProduceSync(ctx, &kgo.Record{Value: values.Next()}).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

// produceValues produces n records at full speed, and waits for their acknowledgements.
func produceValues(ctx context.Context, c *kgo.Client, values *bench.Values, n int) error {
	return produceValuesAt(ctx, c, values, n, math.Inf(1))
}

// produceValuesAt is produceValues with a limit on the records per second.
func produceValuesAt(ctx context.Context, c *kgo.Client, values *bench.Values, n int, perSecond float64) error {
	began := time.Now()
	var failed atomic.Pointer[error]
	done := func(_ *kgo.Record, err error) {
		if err != nil {
			failed.CompareAndSwap(nil, &err)
		}
	}
	var records []kgo.Record
	for i := range n {
		if len(records) == 0 {
			time.Sleep(time.Duration(float64(i)/perSecond*float64(time.Second)) - time.Since(began))
			records = make([]kgo.Record, slabRecords)
		}
		rec := &records[0]
		records = records[1:]
		rec.Value = values.Next()
		c.Produce(ctx, rec, done)
	}
	if err := c.Flush(ctx); err != nil {
		return err
	}
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// consume reads all records with a new consumer, whose startup is included in the timing.
func (l throughputLoad) consume(ctx context.Context, on *cluster, topic string, records int, r *reporter) error {
	m, err := on.measure()
	if err != nil {
		return err
	}
	c, err := on.client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer c.Close()
	n, bytes := 0, 0
	for n < records {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(rec *kgo.Record) {
			n++
			bytes += len(rec.Value)
		})
	}
	if err := m.end(l.name("Consume"), records, r); err != nil {
		return err
	}
	if n != records || bytes != records*l.size.bytes {
		return fmt.Errorf("consumed %d records totaling %d bytes, want %d records of %d bytes each", n, bytes, records, l.size.bytes)
	}
	return nil
}

// memoryWatch tracks a cluster's peak resident memory.
type memoryWatch struct {
	cancel context.CancelFunc
	done   chan struct{}
	peak   float64
	err    error
}

func watchMemory(ctx context.Context, on *cluster) *memoryWatch {
	ctx, cancel := context.WithCancel(ctx)
	w := &memoryWatch{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		t := time.NewTicker(memoryInterval)
		defer t.Stop()
		for {
			now, err := on.residentMiB()
			if err != nil {
				w.err = err
				return
			}
			w.peak = max(w.peak, now)
			select {
			case <-t.C:
			case <-ctx.Done():
				return
			}
		}
	}()
	return w
}

// stop returns the peak in MiB.
func (w *memoryWatch) stop() (float64, error) {
	w.cancel()
	<-w.done
	return w.peak, w.err
}
