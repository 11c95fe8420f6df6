package mirror

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

// The topic configs that a mirror reads.
const (
	cleanupPolicy    = "cleanup.policy"
	deleteRetention  = "delete.retention.ms"
	maxMessageBytes  = "max.message.bytes"
	retentionBytes   = "retention.bytes"
	retentionTime    = "retention.ms"
	keyShape         = "leat.key.shape"
	valueShape       = "leat.value.shape"
	leatTable        = "leat.table"
	minCompactionLag = "min.compaction.lag.ms"
	maxCompactionLag = "max.compaction.lag.ms"
	rowTTL           = "leat.row.ttl.ms"
	timestampType    = "message.timestamp.type"

	timestampBeforeMax = "message.timestamp.before.max.ms"
	timestampAfterMax  = "message.timestamp.after.max.ms"
)

// topic describes a topic of the source or the target at one time.
type topic struct {
	name    string
	id      string // as Kafka prints it
	wireID  [16]byte
	leaders []int32 // by partition; -1 for none
	configs map[string]string
	keeps   retention
	clock   brokerClock
	err     error // why leaders or configs are unknown
}

func (t *topic) partitions() int32 { return int32(len(t.leaders)) }

func (t *topic) partition(n int32) base.TopicPartition {
	return base.TopicPartition{Topic: t.name, Partition: n}
}

func (t *topic) isMissing() bool   { return errors.Is(t.err, kerr.UnknownTopicOrPartition) && t.id == "" }
func (t *topic) isCompacted() bool { return strings.Contains(t.configs[cleanupPolicy], "compact") }
func (t *topic) isTable() bool     { return t.configs[leatTable] == "true" }
func (t *topic) hasStreams() bool  { return t.isTable() && streamkey.IsShape(t.configs[keyShape]) }
func (t *topic) isDiskFull() bool  { return t.configs[properties.NodeDiskFull] == "true" }

// limit returns a config that is a number, or -1 if it is unlimited or not reported.
func (t *topic) limit(config string) int64 {
	n, err := strconv.ParseInt(t.configs[config], 10, 64)
	if err != nil || n > math.MaxInt64/int64(time.Millisecond) {
		return -1
	}
	return n
}

// bound is limit, with unlimited in place of -1.
func (t *topic) bound(config string) int64 {
	if n := t.limit(config); n >= 0 {
		return n
	}
	return unlimited
}

// batchBytes returns the largest batch to send to the topic.
func (t *topic) batchBytes() int32 {
	const least, kafkaDefault = 512, 1<<20 + 12 // kgo accepts no smaller limit
	if n := t.limit(maxMessageBytes); n >= 0 {
		return int32(min(max(n, least), batchBytesMax))
	}
	return kafkaDefault
}

// list returns the metadata of each named topic, without configs.
func (c *cluster) list(ctx context.Context, names []string) (map[string]*topic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	all := make(map[string]*topic, len(names))
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		all[name] = &topic{name: name, err: c.topicError(name, adminclient.ErrNoResult)}
	}
	resp, err := request[*kmsg.MetadataResponse](ctx, c.admin, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.side, err)
	}
	for _, rt := range resp.Topics {
		t := all[wire.String(rt.Topic)]
		if t == nil {
			continue
		}
		switch t.err = c.topicError(t.name, kerr.ErrorForCode(rt.ErrorCode)); {
		case t.err != nil:
			continue
		case rt.IsInternal:
			t.err = c.topicError(t.name, settingError("internal topics cannot be mirrored"))
			continue
		case len(rt.Partitions) == 0:
			t.err = c.topicError(t.name, kerr.LeaderNotAvailable)
			continue
		}
		id := rt.TopicID
		if id == [16]byte{} { // before Kafka 2.8
			sum := sha256.Sum256([]byte(wire.String(resp.ClusterID) + "/" + t.name))
			id = [16]byte(sum[:])
		}
		t.id, t.wireID = base64.RawURLEncoding.EncodeToString(id[:]), rt.TopicID
		t.leaders = slices.Repeat([]int32{-1}, len(rt.Partitions))
		for _, p := range rt.Partitions {
			if p.Partition >= 0 && p.Partition < t.partitions() {
				t.leaders[p.Partition] = p.Leader
			}
		}
	}
	return all, nil
}

// describe is list with the configs of each topic's retention, and further ones.
func (c *cluster) describe(ctx context.Context, names []string, further ...string) (map[string]*topic, error) {
	all, err := c.list(ctx, names)
	if err != nil {
		return nil, err
	}
	configs := append(further, cleanupPolicy, retentionBytes, retentionTime, rowTTL, timestampType, properties.NodeTime)
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		if t := all[name]; t.err == nil {
			t.err = c.topicError(name, fmt.Errorf("DescribeConfigs: %w", adminclient.ErrNoResult))
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name,
				ConfigNames: configs})
		}
	}
	if len(req.Resources) == 0 {
		return all, nil
	}
	resp, err := request[*kmsg.DescribeConfigsResponse](ctx, c.admin, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.side, err)
	}
	for _, r := range resp.Resources {
		t := all[r.ResourceName]
		if t == nil {
			continue
		}
		t.err = kerr.ErrorForCode(r.ErrorCode)
		if t.err != nil {
			t.err = c.topicError(t.name, fmt.Errorf("DescribeConfigs: %w", t.err))
		}
		t.configs = make(map[string]string)
		for _, config := range r.Configs {
			t.configs[config.Name] = wire.String(config.Value)
		}
		t.keeps, t.clock = retentionOf(t), clockOf(t)
		delete(t.configs, properties.NodeTime) // so that configs can be compared
	}
	return all, nil
}

// require makes the absence of a topic an error that needs an operator.
func (c *cluster) require(t *topic) {
	if t.isMissing() {
		t.err = c.topicError(t.name, settingError("does not exist"))
	}
}

// topicError adds the side and the topic to err, unless it is nil.
func (c *cluster) topicError(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s topic %q: %w", c.side, name, err)
}

// partitionError adds the side and the partition to err, unless it is nil.
func (c *cluster) partitionError(t *topic, partition int32, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s topic %q partition %d: %w", c.side, t.name, partition, err)
}
