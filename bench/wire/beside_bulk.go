package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// besideBulkLoad measures a synchronous client while another client produces at full speed.
type besideBulkLoad struct {
	records   int // of the bulk producer
	sameTopic bool
}

func (l besideBulkLoad) name() string {
	if l.sameTopic {
		return "KafkaProduceBesideBulk/topic=same"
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
		return errors.Join(produceValues(ctx, bulk, values, l.records), m.end(l.name(), l.records, r))
	})
	if err == nil {
		r.addLatencies(l.name(), on.system.name, latencies)
	}
	return err
}
