package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// partitionShardsProperty lists the shard of each partition of a topic, in partition order. Only a
// leat cluster reports it.
const partitionShardsProperty = "leat.partition.shards"

// partitionShards maps a topic to the shards of its partitions. Partitions in one shard move
// together.
type partitionShards map[string][]string

// of returns the shard of a partition, or "" if the partition moves independently.
func (s partitionShards) of(topic string, partition int32) string {
	if list := s[topic]; int(partition) < len(list) {
		return list[partition]
	}
	return ""
}

// askPartitionShards returns the shards of topics. A topic is omitted if the broker is not leat, or
// if the user may not describe its configs.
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
	shards, described := make(partitionShards), make(map[string]bool)
	for _, r := range resp.Resources {
		described[r.ResourceName] = true
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return nil, annotate(err, wire.String(r.ErrorMessage), "shards of topic %q", r.ResourceName)
		}
		i := slices.IndexFunc(r.Configs, func(p kmsg.DescribeConfigsResponseResourceConfig) bool { return p.Name == partitionShardsProperty })
		if i >= 0 {
			shards[r.ResourceName] = strings.Split(wire.String(r.Configs[i].Value), ",")
		}
	}
	return shards, missingResults("shards of topic", topics, described)
}
