package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// transactionLoad is a workload in which one producer commits transactions serially.
type transactionLoad struct {
	records        int // total
	perTransaction int // per transaction
}

func (l transactionLoad) name() string {
	return fmt.Sprintf("KafkaTransactions/records=%d/size=1KiB/partitions=%d", l.perTransaction, partitions)
}

// run runs the workload on one cluster.
func (l transactionLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) error {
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
			batch := make([]*kgo.Record, l.perTransaction)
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
	transactions := max(1, l.records/l.perTransaction)
	if err := errors.Join(commit(transactions), m.end(l.name(), transactions*l.perTransaction, r)); err != nil {
		return err
	}
	return deleteTopic(ctx, client, topic)
}
