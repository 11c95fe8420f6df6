package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/bench"
)

// shareLoad is a workload in which one member of a share group accepts the records of one partition.
type shareLoad struct{ records int }

const shareRecordBytes = 200

// A tuned group may lock the most records that Kafka allows. That is two of the producer's batches, so a fetch
// need not wait for the acknowledgement of the previous one.
const (
	tunedRecordLocks = 10_000
	tunedFetchWait   = 10 * time.Millisecond
)

func (l shareLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) (err error) {
	admin, err := on.client(kgo.DefaultProduceTopic(topic), kgo.MaxBufferedRecords(bufferedMax))
	if err != nil {
		return err
	}
	defer admin.Close()
	group := topic
	configs := []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")}}
	options := []kgo.Opt{kgo.ConsumeTopics(topic), kgo.ShareGroup(group)}
	if on.system.tuned {
		configs = append(configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "share.partition.max.record.locks", Value: kmsg.StringPtr(strconv.Itoa(tunedRecordLocks))})
		options = append(options, kgo.ShareMaxRecords(tunedRecordLocks/2), kgo.FetchMaxWait(tunedFetchWait))
	}
	if err := configureGroup(ctx, admin, group, configs); err != nil {
		return err
	}
	if err := on.createTopic(ctx, admin, topic, 1); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, deleteTopic(ctx, admin, topic)) }()
	produce := func(n int) error {
		values, records := bench.NewValues(shareRecordBytes), make([]*kgo.Record, n)
		for i := range records {
			records[i] = &kgo.Record{Value: values.Next()}
		}
		return admin.ProduceSync(ctx, records...).FirstErr()
	}

	var failed atomic.Pointer[error]
	c, err := on.client(append(options, kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		if err := results.Error(); err != nil {
			failed.CompareAndSwap(nil, &err)
		}
	}))...)
	if err != nil {
		return err
	}
	defer c.Close()
	// Joining takes Kafka a heartbeat interval. The member acquires only what it polls, and one fetch more.
	if err := produce(warmUpRecords); err != nil {
		return err
	}
	if err := acceptAll(ctx, c, warmUpRecords); err != nil {
		return err
	}
	if err := produce(l.records); err != nil {
		return err
	}
	m, err := on.measure()
	if err != nil {
		return err
	}
	if err := acceptAll(ctx, c, l.records); err != nil {
		return err
	}
	if err := failed.Load(); err != nil {
		return *err
	}
	return m.end(fmt.Sprintf("KafkaShare/size=%dB/partitions=1", shareRecordBytes), l.records, r)
}

// acceptAll accepts n records, and returns when the broker has confirmed that.
func acceptAll(ctx context.Context, c *kgo.Client, n int) error {
	for n > 0 {
		fetches := c.PollFetches(ctx) // accepts the records of the previous call
		if err := fetches.Err(); err != nil {
			return err
		}
		for rec := range fetches.RecordsAll() {
			n--
			if len(rec.Value) != shareRecordBytes || rec.DeliveryCount() != 1 {
				return fmt.Errorf("offset %d has %d bytes and delivery count %d", rec.Offset, len(rec.Value), rec.DeliveryCount())
			}
		}
	}
	c.MarkAcks(kgo.AckAccept)
	return c.FlushAcks(ctx)
}

func configureGroup(ctx context.Context, c *kgo.Client, group string, configs []kmsg.IncrementalAlterConfigsRequestResourceConfig) error {
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group, Configs: configs}}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if len(resp.Resources) != 1 {
		return fmt.Errorf("configuring group %s: response has %d resources", group, len(resp.Resources))
	}
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}
