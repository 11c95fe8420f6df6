package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// originBytes is what a new target topic adds to max.message.bytes, so that the largest source record still fits.
const originBytes = 128

// createTarget creates the target topic of a route, for all source topics that share it.
func (c *copier) createTarget(ctx context.Context, r *route) (*topic, error) {
	name, names := c.cfg.Topics[r.source.name], []string{r.source.name}
	for _, other := range c.tracker.names {
		if c.cfg.Topics[other] == name && other != r.source.name && c.routes[other].source.err == nil {
			names = append(names, other)
		}
	}
	described, err := c.source.describe(ctx, names, deleteRetention, minCompactionLag, maxCompactionLag, maxMessageBytes, leatTable, keyShape, valueShape)
	if err != nil {
		return nil, err
	}
	sources := make([]*topic, len(names))
	for i, name := range names {
		sources[i] = described[name]
		if sources[i].err != nil {
			return nil, sources[i].err
		}
		if sources[i].isCompacted() != sources[0].isCompacted() {
			return nil, settingError(fmt.Sprintf("only one of the topics %q and %q is compacted; create their target topic first", names[0], name))
		}
	}
	return c.target.create(ctx, name, sources)
}

// create creates a topic for copies of sources, in the shape of the first, and describes it.
func (c *cluster) create(ctx context.Context, name string, sources []*topic) (*topic, error) {
	source := sources[0]
	configs := map[string]string{
		cleanupPolicy:   cmp.Or(source.configs[cleanupPolicy], "delete"),
		maxMessageBytes: strconv.Itoa(min(int(source.batchBytes())+originBytes, batchBytesMax)),
	}
	defaults := &topic{configs: make(map[string]string)}
	create := func(validateOnly bool) error {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.TimeoutMillis, req.ValidateOnly = int32(silenceTimeout.Milliseconds()), validateOnly
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: source.partitions(), ReplicationFactor: -1}}
		for key, value := range configs {
			req.Topics[0].Configs = append(req.Topics[0].Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
		}
		resp, err := request[*kmsg.CreateTopicsResponse](ctx, c.admin, req)
		if err != nil || len(resp.Topics) == 0 {
			return cmp.Or(err, adminclient.ErrNoResult)
		}
		if err := kerr.ErrorForCode(resp.Topics[0].ConfigErrorCode); err != nil {
			return fmt.Errorf("DescribeConfigs: %w", err)
		}
		for _, config := range resp.Topics[0].Configs {
			defaults.configs[config.Name] = wire.String(config.Value)
		}
		return errortext.OfCode(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	}
	err := create(true)
	if err == nil {
		maps.Copy(configs, deletionConfigs(sources, defaults))
		for _, key := range []string{keyShape, valueShape} {
			shape := source.configs[key]
			if shape != "" && !slices.ContainsFunc(sources, func(s *topic) bool { return s.configs[key] != shape }) {
				configs[key] = shape
			}
		}
		err = create(false)
	}
	for _, key := range []string{valueShape, keyShape, rowTTL, leatTable} { // Kafka has none of them, and gets the tombstones of expired rows
		if configs[key] != "" && errors.Is(err, kerr.InvalidConfig) {
			delete(configs, key)
			err = create(false)
		}
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return nil, c.topicError(name, fmt.Errorf("creation failed: %w", err))
	}
	var t *topic
	err = retryWhile(ctx, func() error {
		all, err := c.describe(ctx, []string{name}, maxMessageBytes, leatTable, keyShape)
		t = all[name]
		if err != nil {
			return err
		}
		return t.err
	}, kerr.UnknownTopicOrPartition, kerr.LeaderNotAvailable)
	return t, err
}

// deletionConfigs returns the configs with which a topic keeps what its sources keep. Where the target's defaults keep more,
// they apply, so that the small buffer of one edge does not become the limit of a hub.
func deletionConfigs(sources []*topic, defaults *topic) map[string]string {
	t := &topic{configs: make(map[string]string)}
	greatest := func(key string, among ...*topic) {
		for _, other := range among {
			if other.configs[key] != "" && (t.configs[key] == "" || other.bound(key) > t.bound(key)) {
				t.configs[key] = other.configs[key]
			}
		}
	}
	all := append(slices.Clip(sources), defaults)
	for _, key := range []string{deleteRetention, minCompactionLag, maxCompactionLag} {
		greatest(key, all...)
	}
	if t.configs[deleteRetention] == defaults.configs[deleteRetention] {
		delete(t.configs, deleteRetention) // leat keeps tombstones for slow readers only if nobody has chosen their retention
	}
	if sources[0].isTable() {
		t.configs[leatTable] = "true"
		if !slices.ContainsFunc(sources, func(s *topic) bool { return cmp.Or(s.configs[rowTTL], "0") == "0" }) {
			greatest(rowTTL, sources...)
		}
		return t.configs
	}
	greatest(retentionTime, all...)
	greatest(retentionBytes, sources...)
	// If the source has lifted the target's only limit, its own size limit must remain.
	if t.bound(retentionTime) < unlimited || defaults.bound(retentionTime) == unlimited || defaults.bound(retentionBytes) < unlimited {
		greatest(retentionBytes, defaults)
	}
	return t.configs
}
