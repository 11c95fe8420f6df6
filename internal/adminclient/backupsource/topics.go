package backupsource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

// brokersAtOnce bounds the Metadata responses that a listing holds in memory.
const brokersAtOnce = 8

// topicShape is a topic's id and partition count. A zero id means unknown.
type topicShape struct {
	id         engine.TopicID
	partitions int
}

// topicListing merges the Metadata responses of all brokers. Each broker responds from its own
// cache, which may lag, so a topic or partition exists if any broker lists it.
type topicListing struct {
	mu      sync.Mutex
	cluster string
	nodes   []int32
	topics  map[string]topicShape
	leaders map[base.TopicPartition]int32
}

// list returns the topics of the cluster. A topic that is in stored, or was listed earlier, is
// missing only if every broker, asked for it by name, says that it does not exist.
func (s *Source) list(ctx context.Context, stored map[string]topicShape) (*topicListing, error) {
	l := &topicListing{topics: make(map[string]topicShape), leaders: make(map[base.TopicPartition]int32)}
	m, err := s.adm.BrokerMetadata(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing brokers: %w", err)
	}
	l.nodes = m.Brokers.NodeIDs()
	if len(l.nodes) == 0 {
		return nil, errors.New("cluster metadata lists no brokers")
	}
	for asked := 0; asked < len(l.nodes); { // a response may name more brokers
		nodes := l.nodes[asked:]
		asked = len(l.nodes)
		if err := s.askBrokers(ctx, l, nodes, nil); err != nil {
			return nil, err
		}
	}

	s.mu.Lock()
	expected := []map[string]topicShape{stored, s.listed}
	s.mu.Unlock()
	missing := make(map[string]bool)
	for _, topics := range expected {
		for name := range topics {
			if _, ok := l.topics[name]; !ok {
				missing[name] = true
			}
		}
	}
	if len(missing) > 0 {
		if err := s.askBrokers(ctx, l, l.nodes, slices.Sorted(maps.Keys(missing))); err != nil {
			return nil, err
		}
	}
	for _, topics := range expected {
		for name, want := range topics {
			got, ok := l.topics[name]
			if ok && got.partitions < want.partitions && (want.id == got.id || want.id == engine.TopicID{}) {
				return nil, fmt.Errorf("topic %q has %d partitions, but the brokers list %d", name, want.partitions, got.partitions)
			}
		}
	}
	for name, t := range l.topics {
		if t.partitions == 0 {
			return nil, fmt.Errorf("topic %q: the brokers list no partition", name)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes, s.listed = l.nodes, l.topics
	maps.Copy(s.leaders, l.leaders)
	return l, nil
}

// askBrokers adds each node's metadata for the named topics to l. Nil names means all topics.
func (s *Source) askBrokers(ctx context.Context, l *topicListing, nodes []int32, names []string) error {
	var all errgroup.Group
	all.SetLimit(brokersAtOnce)
	for _, node := range nodes {
		all.Go(func() error {
			req := kmsg.NewPtrMetadataRequest()
			req.AllowAutoTopicCreation = false
			for _, name := range names {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			}
			resp, err := req.RequestWith(ctx, s.client.Broker(int(node)))
			if err == nil && len(resp.Topics) < len(names) {
				err = fmt.Errorf("%d of %d topics: %w", len(names)-len(resp.Topics), len(names), adminclient.ErrNoResult)
			}
			if err == nil {
				err = l.add(resp)
			}
			return adminclient.Annotate(err, "", "metadata of broker %d", node)
		})
	}
	return all.Wait()
}

func (l *topicListing) add(resp *kmsg.MetadataResponse) error {
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if id := wire.String(resp.ClusterID); l.cluster == "" {
		l.cluster = id
	} else if id != l.cluster {
		return fmt.Errorf("broker belongs to cluster %q, other brokers to %q", id, l.cluster)
	}
	for _, b := range resp.Brokers {
		if !slices.Contains(l.nodes, b.NodeID) {
			l.nodes = append(l.nodes, b.NodeID)
		}
	}
	for _, t := range resp.Topics {
		name := wire.String(t.Topic)
		now, known := l.topics[name]
		switch err := kerr.ErrorForCode(t.ErrorCode); {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			continue
		case err != nil:
			return fmt.Errorf("topics %s: %w", name, err)
		case t.TopicID == engine.TopicID{}:
			return fmt.Errorf("topic %q has no id, which a later backup needs to recognize it: %w", name, errors.ErrUnsupported)
		case known && now.id != t.TopicID:
			return fmt.Errorf("topic %q has a different id on other brokers", name)
		}
		now.id = t.TopicID
		for _, p := range t.Partitions {
			now.partitions = max(now.partitions, int(p.Partition)+1)
			tp := base.TopicPartition{Topic: name, Partition: p.Partition}
			if _, listed := l.leaders[tp]; p.Leader >= 0 || !listed { // Fetch corrects a stale leader
				l.leaders[tp] = p.Leader
			}
		}
		l.topics[name] = now
	}
	return nil
}

// has reports whether t is still listed under the same topic id.
func (l *topicListing) has(t *backup.Topic) bool { return l.topics[t.Name].id == t.ID }

// backupTopics returns the topics sorted by name, without offset bounds.
func (l *topicListing) backupTopics() (all []*backup.Topic) {
	for _, name := range slices.Sorted(maps.Keys(l.topics)) {
		t := l.topics[name]
		all = append(all, &backup.Topic{Name: name, ID: t.id, Partitions: make([]backup.Bounds, t.partitions)})
	}
	return all
}

// keepAll maps the topic properties that control retention to values that delete nothing.
var keepAll = map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}

// topicConfigs are the properties that a topic sets and those that it inherits from the broker.
type topicConfigs struct{ own, inherited map[string]string }

// describe adds the configs to topics. It requests those of each topic once per backup.
func (s *Source) describe(ctx context.Context, topics []*backup.Topic) error {
	var fresh []string
	for _, t := range topics {
		if s.described[t.ID] == nil {
			fresh = append(fresh, t.Name)
		}
	}
	configs, err := readTwice("topic configs", func() (map[string]topicConfigs, error) { return s.readTopicConfigs(ctx, fresh) })
	if err != nil {
		return err
	}
	for _, t := range topics {
		if is := s.described[t.ID]; is != nil {
			t.Properties, t.Compacts, t.TombstonesKept = is.Properties, is.Compacts, is.TombstonesKept
		} else {
			s.setConfigs(t, configs[t.Name])
			s.described[t.ID] = t
		}
	}
	return nil
}

func (s *Source) readTopicConfigs(ctx context.Context, names []string) (map[string]topicConfigs, error) {
	if len(names) == 0 {
		return nil, nil
	}
	described, err := s.adm.DescribeTopicConfigs(ctx, names...)
	all := make(map[string]topicConfigs, len(names))
	for _, rc := range described {
		if rc.Err != nil {
			err = adminclient.Annotate(rc.Err, rc.ErrMessage, "topic %q", rc.Name)
			break
		}
		c := topicConfigs{own: make(map[string]string), inherited: make(map[string]string)}
		for _, entry := range rc.Configs {
			switch {
			case entry.Source == kmsg.ConfigSourceDynamicTopicConfig:
				c.own[entry.Key] = entry.MaybeValue()
			case properties.Inheritable(entry.Key) && entry.Value != nil:
				c.inherited[entry.Key] = *entry.Value
			}
		}
		all[rc.Name] = c
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, fmt.Errorf("backup requires the describe-configs ACL on all topics (leat acl allow USER describe-configs 'topic:*'): %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("topic configs: %w", err)
	}
	for _, name := range names {
		for _, property := range slices.Sorted(maps.Keys(keepAll)) {
			if _, ok := all[name].value(property); !ok {
				return nil, fmt.Errorf("%s of topic %q: %w", property, name, adminclient.ErrNoResult)
			}
		}
	}
	return all, nil
}

func (c topicConfigs) value(name string) (string, bool) {
	if v, ok := c.own[name]; ok {
		return v, true
	}
	v, ok := c.inherited[name]
	return v, ok
}

// setConfigs sets t's own properties, and adds the inherited ones to the backup's defaults.
func (s *Source) setConfigs(t *backup.Topic, c topicConfigs) {
	t.Properties = c.own
	for name, value := range c.inherited {
		if shared, ok := s.defaults.Topics[name]; !ok {
			s.defaults.Topics[name] = value
		} else if shared != value { // brokers may be configured differently
			t.Properties[name] = value
		}
	}
	policy, _ := c.value("cleanup.policy")
	t.Compacts, t.TombstonesKept = policy != "delete", 24*time.Hour
	kept, _ := c.value("delete.retention.ms")
	if ms, err := strconv.ParseInt(kept, 10, 64); err == nil {
		t.TombstonesKept = time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	}
	// leat would use its default in place of a value that it rejects, such as Kafka's empty
	// cleanup.policy, and delete records that the source keeps.
	for _, name := range slices.Sorted(maps.Keys(keepAll)) {
		value, _ := c.value(name)
		if new(leat.TopicConfig).SetProperty(name, value) != nil {
			maps.Copy(t.Properties, keepAll)
			s.warnings = append(s.warnings, fmt.Sprintf("topic %q: leat does not support %s=%q, so the backup has unlimited retention", t.Name, name, value))
			return
		}
	}
}

// readRetentionChosen reports whether a broker's config sets the default retention. A topic's description does not tell:
// Kafka shows retention.ms as a default even if log.retention.hours is set.
func (s *Source) readRetentionChosen(ctx context.Context) (bool, error) {
	for _, node := range s.Brokers() {
		req := adminclient.DescribeNodesRequest([]string{"log.retention.ms", "log.retention.minutes", "log.retention.hours"}, node)
		resp, err := req.RequestWith(ctx, s.client.Broker(int(node)))
		if err != nil || len(resp.Resources) == 0 {
			return false, fmt.Errorf("broker %d: %w", node, cmp.Or(err, adminclient.ErrNoResult))
		}
		if err := kerr.ErrorForCode(resp.Resources[0].ErrorCode); err != nil {
			return false, fmt.Errorf("broker %d: %w", node, err)
		}
		for _, c := range resp.Resources[0].Configs {
			if c.Value != nil && c.Source != kmsg.ConfigSourceDefaultConfig {
				return true, nil
			}
		}
	}
	return false, nil
}

// readOffsetsRetention returns the largest offsets.retention.minutes of the brokers. It returns
// errors.ErrUnsupported if a broker does not report the property.
func (s *Source) readOffsetsRetention(ctx context.Context) (minutes int64, err error) {
	for _, node := range s.Brokers() {
		value, err := adminclient.OwnProperty(ctx, s.client, node, properties.OffsetsRetention)
		if err != nil {
			return 0, fmt.Errorf("broker %d: %w", node, err)
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("broker %d reports %q: %w", node, value, errors.ErrUnsupported)
		}
		minutes = max(minutes, n)
	}
	return minutes, nil
}
