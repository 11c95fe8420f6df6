package kafkabackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/internal/cluster/clusterinfo"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// NodeConfig describes the Log's settings that have a Kafka broker property.
func (b *backend) NodeConfig() []kafkatype.ConfigEntry {
	var all []kafkatype.ConfigEntry
	for name, value := range b.o.Settings() {
		all = append(all, kafkatype.StaticConfig(name, value, b.o.DefaultSettings[name]))
	}
	all = append(all, kafkatype.StaticConfig("default.replication.factor", strconv.Itoa(b.o.Engine.ReplicationFactor(engine.TopicID{})), "1"))
	all = append(all, kafkatype.StaticConfig(properties.OffsetsRetention, strconv.FormatInt(b.o.Policy.Effective().OffsetsRetentionMinutes(), 10),
		strconv.Itoa(math.MaxInt32)))
	versions := map[int32]string{b.NodeID(): buildinfo.Version()}
	if v, err := b.o.Engine.View(); err == nil {
		all = append(all, kafkatype.StaticConfig(properties.Transfers, clusterinfo.EncodeTransfers(&v, b.o.Clock.Now()), "[]"),
			kafkatype.StaticConfig(properties.ShardBytes, clusterinfo.EncodeShardBytes(&v), "{}"),
			kafkatype.StaticConfig(properties.MetadataVoters, clusterinfo.EncodeMetadataVoters(&v), "[]"),
			kafkatype.StaticConfig(properties.MetadataVersion, strconv.Itoa(int(v.Image.Settings().MetadataVersion)), "1"))
		versions = clusterinfo.Versions(&v)
	}
	if text, err := json.Marshal(versions); err == nil {
		all = append(all, kafkatype.StaticConfig(properties.Versions, string(text), "{}"))
	}
	all = append(all, kafkatype.StaticConfig(properties.Alerts, clusterinfo.EncodeAlerts(b.o.Alerts()), "[]"))
	if b.o.Remote.HasBucket() {
		if text, err := json.Marshal(b.o.Remote.Metrics()); err == nil {
			all = append(all, kafkatype.StaticConfig(properties.Remote, string(text), "null"))
		}
	}
	if text, err := json.Marshal(b.o.Policy.Export()); err == nil {
		all = append(all, kafkatype.StaticConfig(properties.Policy, string(text), string(text)))
	}
	if text, err := json.Marshal(b.o.Authentication()); err == nil {
		all = append(all, kafkatype.StaticConfig(properties.Authentication, string(text), string(text)))
	}
	all = append(all, kafkatype.StaticConfig(properties.Encrypted, strconv.FormatBool(cryptfs.Encrypts(b.o.Store.FS())), "false"))
	mark := b.o.Engine.LastUpdate()
	return append(all, kafkatype.StaticConfig(properties.LastUpdate, mark, mark))
}

// NodeState describes the node's clock and disk, for mirrors.
func (b *backend) NodeState() []kafkatype.ConfigEntry {
	now, full := strconv.FormatInt(b.o.Guard.Stamp(b.o.Clock.Now()).UnixMilli(), 10), strconv.FormatBool(b.o.Store.Full())
	return []kafkatype.ConfigEntry{kafkatype.StaticConfig(properties.NodeTime, now, now), kafkatype.StaticConfig(properties.NodeDiskFull, full, full)}
}

// configResource returns the key under which the configs of a Kafka resource are stored.
func configResource(kind kmsg.ConfigResourceType, name string) raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceKind(kind), Name: name}
}

func (b *backend) Configs(kind kmsg.ConfigResourceType, name string) (all []kafkatype.ConfigEntry, err error) {
	if kind == kmsg.ConfigResourceTypeGroupConfig {
		if err := catalog.ValidateGroupID(name); err != nil {
			return nil, err
		}
		return b.o.GroupConfig.Entries(b.o.Engine.Configured(configResource(kind, name))), nil
	}
	entries := make(map[string]*kafkatype.ConfigEntry)
	add := func(resource string, source kmsg.ConfigSource) {
		for p, value := range b.o.Engine.Configured(configResource(kind, resource)) {
			if entries[p] == nil {
				entries[p] = &kafkatype.ConfigEntry{Name: p}
			}
			entries[p].Values = append(entries[p].Values, kafkatype.ConfigValue{Name: p, Value: value, Source: source})
		}
	}
	if name != "" {
		add(name, kmsg.ConfigSourceDynamicBrokerConfig)
	}
	add("", kmsg.ConfigSourceDynamicDefaultBrokerConfig)
	for _, e := range entries {
		if p := properties.Node(e.Name); p != nil && p.Default != "" {
			e.Values = append(e.Values, kafkatype.ConfigValue{Name: e.Name, Value: p.Default, Source: kmsg.ConfigSourceDefaultConfig})
		}
		all = append(all, *e)
	}
	return all, nil
}

func (b *backend) Configured(kind kmsg.ConfigResourceType) []string {
	return b.o.Engine.AllConfigured(raftmeta.ResourceKind(kind))
}

func (b *backend) AlterConfigs(ctx context.Context, kind kmsg.ConfigResourceType, name string, a kafka.ConfigAlteration) error {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		return b.alterTopicConfigs(ctx, name, a)
	case kmsg.ConfigResourceTypeGroupConfig:
		if err := catalog.ValidateGroupID(name); err != nil {
			return err
		}
		return b.alterConfigured(ctx, configResource(kind, name), func(now map[string]string) (map[string]string, error) {
			next, err := changeTexts(now, a, groupconfig.FindProperty)
			if err == nil {
				err = groupconfig.ConsumerTimers.Check(b.o.GroupConfig, next)
			}
			if config := (*engine.ConfigError)(nil); errors.As(err, &config) { // Text would take it for a topic's
				err = &kafkatype.Error{Code: kafkatype.InvalidConfig, Text: invalidValueText(config)}
			}
			return next, err
		}, a.ValidateOnly)
	}
	if slices.ContainsFunc(a.Changes, func(p kafka.ConfigChange) bool { return p.Name == properties.MetadataVersion }) {
		return b.finalizeUpgrade(ctx, name, a)
	}
	return b.alterConfigured(ctx, configResource(kind, name), func(now map[string]string) (map[string]string, error) {
		for _, p := range a.Changes {
			if _, err := findNodeProperty(p.Name, p.Value); err != nil {
				return nil, err
			}
			if p.Name == properties.LastBackup && name != "" {
				return nil, &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: p.Name + " can only be altered as a cluster-wide default"}
			}
		}
		next, err := changeTexts(now, a, findNodeProperty)
		if config := (*engine.ConfigError)(nil); errors.As(err, &config) {
			err = &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: err.Error()} // Kafka's code for broker configs
		}
		return next, err
	}, a.ValidateOnly)
}

// finalizeUpgrade applies a change of properties.MetadataVersion.
func (b *backend) finalizeUpgrade(ctx context.Context, node string, a kafka.ConfigAlteration) error {
	if p := a.Changes[0]; node != "" || len(a.Changes) > 1 || a.Replace || p.Op != kafka.ConfigSet || p.Value != properties.LatestVersion {
		return &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: fmt.Sprintf("%s can only be set to %q, on its own, as a cluster-wide default, with IncrementalAlterConfigs",
			properties.MetadataVersion, properties.LatestVersion)}
	}
	if _, err := b.o.Engine.View(); err != nil {
		return &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: properties.MetadataVersion + " cannot be altered: this Log is standalone"}
	}
	if a.ValidateOnly {
		return nil
	}
	err := b.o.Engine.FinalizeUpgrade(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: err.Error()}
	}
	return err
}

// findNodeProperty looks up a node property that can be changed at run time.
func findNodeProperty(name, _ string) (*properties.Property, error) {
	if p := properties.Node(name); p != nil {
		return p, nil
	}
	text := fmt.Sprintf("unknown node property %s", base.QuoteShort(name))
	if properties.OfNode(name) != nil {
		text = fmt.Sprintf("%s cannot be altered while the node is running; set it in the node's configuration", base.QuoteShort(name))
	}
	return nil, &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: text}
}

func (b *backend) alterTopicConfigs(ctx context.Context, name string, a kafka.ConfigAlteration) error {
	t, err := b.o.Admin.Lookup(ctx, name)
	if err != nil {
		return err
	}
	if err := catalog.RejectInternal(name, "has a fixed config"); err != nil {
		return err
	}
	return b.o.Admin.Alter(ctx, t, func(c *topicconfig.Config) error {
		if a.Replace {
			c.ResetAll()
		}
		for _, p := range a.Changes {
			if err := changeTopic(c, b.o.Admin.Catalog.Defaults(), p); err != nil {
				return err
			}
		}
		return nil
	}, a.ValidateOnly)
}

// alterConfigured replaces the config of a group or node with the result of fn, and blocks until
// that is durable. With validateOnly, it stores nothing. fn may be called more than once.
func (b *backend) alterConfigured(ctx context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error), validateOnly bool) error {
	if err := b.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer b.o.Calls.End()
	if validateOnly {
		_, err := fn(b.o.Engine.Configured(r))
		return err
	}
	return engine.MapError(b.o.Engine.AlterConfigured(ctx, r, fn))
}

// changeTopic applies one change to a topic's config.
func changeTopic(c *topicconfig.Config, defaults topicconfig.Config, p kafka.ConfigChange) error {
	switch p.Op {
	case kafka.ConfigDelete:
		return c.ResetKafkaProperty(p.Name)
	case kafka.ConfigSet:
		return c.SetKafkaProperty(p.Name, p.Value)
	}
	known := properties.Topic(p.Name)
	if known == nil {
		return topicconfig.CheckName(p.Name, p.Value)
	}
	entries := c.Entries(defaults)
	now := ""
	if i := slices.IndexFunc(entries, func(e kafkatype.ConfigEntry) bool { return e.Name == p.Name }); i >= 0 {
		now = entries[i].Values[0].Value
	}
	value, err := changeList(known, now, p)
	if err != nil {
		return err
	}
	return c.SetKafkaProperty(p.Name, value)
}

// changeList appends to or subtracts from a list property.
func changeList(known *properties.Property, now string, p kafka.ConfigChange) (string, error) {
	if known.Type != properties.List {
		return "", &engine.ConfigError{Property: p.Name, Value: p.Value, Rule: "is not a list and does not support append or subtract"}
	}
	list := properties.Split(now)
	for _, element := range properties.Split(p.Value) {
		at := slices.Index(list, element)
		switch {
		case p.Op == kafka.ConfigAppend && at < 0:
			list = append(list, element)
		case p.Op == kafka.ConfigSubtract && at >= 0:
			list = slices.Delete(list, at, at+1)
		}
	}
	return strings.Join(list, ","), nil
}

// changeTexts applies changes to a config stored as strings. find looks up a property, and returns
// an error if it cannot be set.
func changeTexts(now map[string]string, a kafka.ConfigAlteration, find func(name, value string) (*properties.Property, error)) (map[string]string, error) {
	next := make(map[string]string)
	if !a.Replace {
		maps.Copy(next, now)
	}
	for _, p := range a.Changes {
		if p.Op == kafka.ConfigDelete {
			delete(next, p.Name)
			continue
		}
		known, err := find(p.Name, p.Value)
		if err != nil {
			return nil, err
		}
		value := p.Value
		if p.Op != kafka.ConfigSet {
			value, err = changeList(known, next[p.Name], p)
			if err != nil {
				return nil, err
			}
		}
		if rule := known.Check(known.Clamp(value)); rule != "" {
			return nil, &engine.ConfigError{Property: p.Name, Value: p.Value, Rule: rule}
		}
		next[p.Name] = known.Normal(value)
	}
	return next, nil
}
