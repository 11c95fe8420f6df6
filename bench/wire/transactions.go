package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// committing is a workload in which one producer commits transactions serially.
type committing struct {
	records int // total
	each    int // per transaction
}

func (l committing) name() string {
	return fmt.Sprintf("KafkaTransactions/records=%d/size=1KiB/partitions=%d", l.each, partitions)
}

// turn runs the workload on one cluster.
func (l committing) turn(ctx context.Context, on *cluster, topic string, r *results) error {
	client, err := on.client(kgo.DefaultProduceTopic(topic), kgo.TransactionalID(topic), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := on.createTopic(ctx, client, topic, partitions); err != nil {
		return err
	}
	values := bench.NewValues(size1KiB.bytes)
	commit := func(transactions int) error {
		for range transactions {
			if err := client.BeginTransaction(); err != nil {
				return err
			}
			batch := make([]*kgo.Record, l.each)
			for i := range batch {
				batch[i] = &kgo.Record{Value: values.Next()}
			}
			if err := client.ProduceSync(ctx, batch...).FirstErr(); err != nil {
				return err
			}
			if err := client.EndTransaction(ctx, kgo.TryCommit); err != nil {
				return err
			}
		}
		return nil
	}
	if err := commit(10); err != nil {
		return err
	}
	m, err := on.measure()
	if err != nil {
		return err
	}
	transactions := max(1, l.records/l.each)
	if err := errors.Join(commit(transactions), m.end(l.name(), transactions*l.each, r)); err != nil {
		return err
	}
	return deleteTopic(ctx, client, topic)
}
