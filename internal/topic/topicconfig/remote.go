package topicconfig

import (
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// The properties of tiered storage.
const (
	RemoteStorageProperty   = engine.RemoteStorageProperty
	deleteOnDisableProperty = "remote.log.delete.on.disable"
	// wasRemoteProperty marks a topic whose tiered storage was disabled. Some replicas may still have references.
	wasRemoteProperty = "leat.remote.storage.disabled"
)

// likeRetention is Kafka's value for a local retention that equals the topic's retention, so that nothing is tiered.
const likeRetention = "-2"

// remoteFields are the entries of fields for tiered storage.
var remoteFields = []property{
	boolProperty(RemoteStorageProperty, func(c *Config) *bool { return &c.RemoteStorage }).keepingZero(),
	millisProperty("local.retention.ms", 0, millisForeverMinus, func(c *Config) *time.Duration { return &c.LocalRetention }).local(),
	numberProperty("local.retention.bytes", 1, 1<<63-1, true, func(c *Config) *int64 { return &c.LocalRetentionBytes }).local(),
	boolProperty("remote.log.copy.disable", func(c *Config) *bool { return &c.RemoteCopyDisabled }).keepingZero(),
	boolProperty(deleteOnDisableProperty, func(c *Config) *bool { return &c.RemoteDeleteOnDisable }).keepingZero(),
}

// local adapts a property of the local retention, whose default is likeRetention.
func (p property) local() property {
	set, show, inherit := p.set, p.show, p.inherit
	p.set = func(c *Config, v string) bool {
		switch v {
		case likeRetention:
			inherit(c, nil)
			return true
		case "0":
			v = "1"
		}
		return set(c, v)
	}
	p.show = func(c *Config) string {
		if v := show(c); v != "0" {
			return v
		}
		return likeRetention
	}
	return p.keepingZero().withRule(p.rule + ", or " + likeRetention + " for the default")
}

// EverRemote reports whether the topic may have records in tiered storage.
func (c *Config) EverRemote() bool {
	return c.RemoteStorage || c.Texts.all()[wasRemoteProperty] == "true"
}

// ValidateRemote checks the settings of tiered storage in an effective config.
func (c *Config) ValidateRemote() error {
	bad := func(property string, value int64, rule string) error {
		return &engine.ConfigError{Property: property, Value: strconv.FormatInt(value, 10), Rule: rule}
	}
	switch {
	case c.CleanupPolicy.Compacts() && c.EverRemote():
		return &engine.ConfigError{Property: "cleanup.policy", Value: c.CleanupPolicy.String(),
			Rule: "must be delete for a topic that has or had " + RemoteStorageProperty + " true"}
	case !c.RemoteStorage:
	case c.Retention > 0 && c.LocalRetention > c.Retention:
		return bad("local.retention.ms", c.LocalRetention.Milliseconds(), "must not exceed retention.ms, which is "+strconv.FormatInt(c.Retention.Milliseconds(), 10))
	case c.RetentionBytes > 0 && c.LocalRetentionBytes > c.RetentionBytes:
		return bad("local.retention.bytes", c.LocalRetentionBytes, "must not exceed retention.bytes, which is "+strconv.FormatInt(c.RetentionBytes, 10))
	}
	return nil
}

// ContinueRemote checks a change of a topic's config from old to c, and records in c that it has had tiered storage.
func (c *Config) ContinueRemote(old *Config) error {
	if old.RemoteStorage && !c.RemoteStorage && !c.RemoteDeleteOnDisable {
		return &engine.ConfigError{Property: RemoteStorageProperty, Value: "false", Rule: "requires " + deleteOnDisableProperty +
			" true, which deletes the tiered records; to keep them and tier no more, set remote.log.copy.disable instead"}
	}
	if old.EverRemote() {
		var was *string
		if !c.RemoteStorage {
			was = new("true")
		}
		c.Texts = c.Texts.with(wasRemoteProperty, was)
	}
	return nil
}
