package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

var _ scenario.Copier = (*client)(nil)

func (c *client) Copy(ctx context.Context, group, from, to string, end func() bool) error {
	session, err := kgo.NewGroupTransactSession(append(c.connectOptions(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(from), kgo.TransactionalID(group),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(300*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		fetches := session.PollRecords(ctx, 100)
		if err := failure(fetches); err != nil {
			return err
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		var copies []*kgo.Record
		for r := range fetches.RecordsAll() {
			copies = append(copies, &kgo.Record{Topic: to, Partition: r.Partition, Key: r.Key, Value: r.Value})
		}
		if err := session.ProduceSync(ctx, copies...).FirstErr(); err != nil {
			return err
		}
		// After an abort, the session rewinds to the last committed offsets.
		if _, err := session.End(ctx, kgo.TransactionEndTry(end())); err != nil {
			return err
		}
	}
}
