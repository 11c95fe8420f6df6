package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// partitionShardsProperty tells the shards of a topic's partitions, by their numbers. Only
// topics of a cluster of leat have it.
const partitionShardsProperty = "leat.partition.shards"

// partitionShards is the shards of partitions by topic: what is in one moves together.
type partitionShards map[string][]string

// of returns the shard of a partition, "" if it moves alone.
func (s partitionShards) of(topic string, partition int32) string {
	if list := s[topic]; int(partition) < len(list) {
		return list[partition]
	}
	return ""
}

// askPartitionShards asks for the shards of topics. Other Kafkas than leat's have none, and
// some do not let everybody ask: the topics that are not told of are missing.
func askPartitionShards(ctx context.Context, client *kgo.Client, topics []string) (partitionShards, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range topics {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, name
		r.ConfigNames = []string{partitionShardsProperty}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	shards, answered := make(partitionShards), make(map[string]bool)
	for _, r := range resp.Resources {
		answered[r.ResourceName] = true
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return nil, about(err, text(r.ErrorMessage), "the shards of topic %q", r.ResourceName)
		}
		i := slices.IndexFunc(r.Configs, func(p kmsg.DescribeConfigsResponseResourceConfig) bool { return p.Name == partitionShardsProperty })
		if i >= 0 {
			shards[r.ResourceName] = strings.Split(text(r.Configs[i].Value), ",")
		}
	}
	return shards, unanswered("the shards of topic", topics, answered)
}
