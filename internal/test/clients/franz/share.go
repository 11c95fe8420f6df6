package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

var _ scenario.Sharer = (*client)(nil)

func (c *client) ResetShare(ctx context.Context, group, topic string, offset int64) error {
	cl, err := c.open()
	if err != nil {
		return err
	}
	defer cl.Close()
	req := kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}}}}}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

func (c *client) Share(ctx context.Context, group, topic string, handle func(scenario.Record, int) (scenario.Outcome, bool)) error {
	cl, err := c.open(kgo.ConsumeTopics(topic), kgo.ShareGroup(group), kgo.ShareMaxRecords(10))
	if err != nil {
		return err
	}
	defer cl.Close()
	for {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for k := range fetches.RecordsAll() {
			outcome, done := handle(fromKgo(k), int(k.DeliveryCount()))
			k.Ack(kgo.AckStatus(outcome))
			if done {
				return cl.FlushAcks(ctx)
			}
		}
	}
}

func (c *client) ShareLag(ctx context.Context, group, topic string) (int64, error) {
	cl, err := c.open()
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
		{GroupID: group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}}}}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return 0, err
	}
	if err := kerr.ErrorForCode(resp.Groups[0].ErrorCode); err != nil {
		return 0, err
	}
	p := resp.Groups[0].Topics[0].Partitions[0]
	return p.Lag, kerr.ErrorForCode(p.ErrorCode)
}
