package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/properties"
)

// keepAll maps the topic properties that control retention to values that delete nothing.
var keepAll = map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}

// topicConfigs are the properties that a topic sets and those that it inherits from the broker.
type topicConfigs struct{ own, inherited map[string]string }

// describe adds the configs to topics. It requests those of each topic once per backup.
func (s *backupSource) describe(ctx context.Context, topics []*backup.Topic) error {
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

func (s *backupSource) readTopicConfigs(ctx context.Context, names []string) (map[string]topicConfigs, error) {
	if len(names) == 0 {
		return nil, nil
	}
	described, err := s.adm.DescribeTopicConfigs(ctx, names...)
	all := make(map[string]topicConfigs, len(names))
	for _, rc := range described {
		if rc.Err != nil {
			err = annotate(rc.Err, rc.ErrMessage, "topic %q", rc.Name)
			break
		}
		c := topicConfigs{own: make(map[string]string), inherited: make(map[string]string)}
		for _, entry := range rc.Configs {
			switch {
			case entry.Source == kmsg.ConfigSourceDynamicTopicConfig:
				c.own[entry.Key] = entry.MaybeValue()
			case backup.Inheritable(entry.Key) && entry.Value != nil:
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
				return nil, fmt.Errorf("%s of topic %q: %w", property, name, admin.ErrNoResult)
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
func (s *backupSource) setConfigs(t *backup.Topic, c topicConfigs) {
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

// readOffsetsRetention returns the largest offsets.retention.minutes of the brokers. It returns
// errors.ErrUnsupported if a broker does not report the property.
func (s *backupSource) readOffsetsRetention(ctx context.Context) (minutes int64, err error) {
	for _, node := range s.brokers() {
		value, err := ownProperty(ctx, s.client, node, properties.OffsetsRetention)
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
