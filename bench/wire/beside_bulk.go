package main

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// besideBulkLoad measures a synchronous client while another client produces in bulk.
type besideBulkLoad struct {
	records   int // of the bulk producer
	sameTopic bool
	// The loads at full speed fill rates. A load with equalRates follows them, and keeps to the rate of the slowest system.
	rates      bulkRates
	equalRates bool
}

// bulkRates has the records per second of each system's rounds.
type bulkRates map[string][]float64

// slowest returns the lowest median.
func (r bulkRates) slowest() float64 {
	lowest := math.Inf(1)
	for _, rounds := range r {
		slices.Sort(rounds)
		lowest = min(lowest, rounds[len(rounds)/2])
	}
	return lowest
}

func (l besideBulkLoad) name() string {
	switch {
	case l.sameTopic:
		return "KafkaProduceBesideBulk/topic=same"
	case l.equalRates:
		return "KafkaProduceBesideBulk/topic=other/rate=equal"
	}
	return "KafkaProduceBesideBulk/topic=other"
}

// run runs the workload on one cluster.
func (l besideBulkLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) (err error) {
	bulk, err := on.client(kgo.DefaultProduceTopic(topic), kgo.MaxBufferedRecords(bufferedMax))
	if err != nil {
		return err
	}
	defer bulk.Close()
	topics := []string{topic, topic + "-small"}
	if l.sameTopic {
		topics = topics[:1]
	}
	for _, name := range topics {
		if err := on.createTopic(ctx, bulk, name, partitions); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, deleteTopic(ctx, bulk, name), on.pause(ctx, deletionPause)) }()
	}
	small, err := on.client(kgo.DefaultProduceTopic(topics[len(topics)-1]), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	defer small.Close()
	values := bench.NewValues(size1KiB.bytes)
	if err := warmUpProducer(ctx, bulk, values); err != nil {
		return err
	}
	value := values.Next()
	latencies, err := bench.Beside(func() error {
		return small.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr()
	}, func() error {
		m, err := on.measure()
		if err != nil {
			return err
		}
		limit := math.Inf(1)
		if l.equalRates {
			limit = l.rates.slowest()
		}
		err = errors.Join(produceValuesAt(ctx, bulk, values, l.records, limit), m.end(l.name(), l.records, r))
		if !l.equalRates && !l.sameTopic && !r.warmUp {
			l.rates[on.system.name] = append(l.rates[on.system.name], float64(l.records)/time.Since(m.start).Seconds())
		}
		return err
	})
	if err == nil {
		r.addLatencies(l.name(), on.system.name, latencies)
	}
	return err
}
