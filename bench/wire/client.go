package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// partitions is the default partition count of topics.
	partitions = 6
	// bufferedMax limits a producer's unacknowledged records.
	bufferedMax = 200_000
)

// client returns an idempotent acks=all client for the cluster. Compression is off, since the
// values are random.
func (c *cluster) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(c.addrs()...),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		// Retry quickly, because a new topic takes a moment to propagate within a broker.
		kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
		kgo.UnknownTopicRetries(500),
	}, slices.Concat(c.system.options, opts)...)...)
}

// acks selects when a producer's records are acknowledged.
type acks int

const (
	acksAll    acks = iota
	acksLeader      // Kafka responds before the fsync, and leat after it
)

// suffix ends the name of a benchmark.
func (a acks) suffix() string {
	if a == acksAll {
		return ""
	}
	return "/acks=1"
}

// options keeps the five requests in flight of an idempotent producer, which needs acks=all.
func (a acks) options() []kgo.Opt {
	if a == acksAll {
		return nil
	}
	return []kgo.Opt{kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5)}
}

// createTopic creates a topic with a replica on each node and min.insync.replicas set to a
// majority. An existing topic is not an error.
func (c *cluster) createTopic(ctx context.Context, admin *kgo.Client, name string, partitions int32) error {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic, t.NumPartitions, t.ReplicationFactor = name, partitions, int16(len(c.nodes))
	inSync := kmsg.NewCreateTopicsRequestTopicConfig()
	inSync.Name, inSync.Value = "min.insync.replicas", kmsg.StringPtr(strconv.Itoa(len(c.nodes)/2+1))
	t.Configs = append(t.Configs, inSync)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, admin)
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 {
		return fmt.Errorf("creating topic %s: response has %d topics", name, len(resp.Topics))
	}
	err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	if err == kerr.TopicAlreadyExists {
		return nil
	}
	return err
}

// deleteTopic removes a topic.
func deleteTopic(ctx context.Context, c *kgo.Client, name string) error {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = 10_000
	req.TopicNames = []string{name}
	t := kmsg.NewDeleteTopicsRequestTopic()
	t.Topic = kmsg.StringPtr(name)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 {
		return fmt.Errorf("deleting topic %s: response has %d topics", name, len(resp.Topics))
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}
