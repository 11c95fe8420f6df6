package queueadmin

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Config holds the effective settings of a queue. It mirrors the root package's QueueConfig, which documents the
// fields.
type Config struct {
	Start               string
	ReadCommitted       bool
	MaxAttempts         int
	Backoff, BackoffMax time.Duration
	OrderByKey          bool
	LockDuration        time.Duration
	MaxLocks            int
	DeadLetterTopic     string
	DeadLetterCopy      bool
	Keep                bool
	Paused              bool
}

// ReadConfig returns a group's current settings.
func ReadConfig(configs engine.ConfigReader, group string) Config {
	return ParseConfig(configs.Configured(groupconfig.Resource(group)))
}

// ParseConfig converts a group's properties. A missing or invalid one has Kafka's default, as in the queues
// that Kafka clients created up to 0.6.0.
func ParseConfig(set map[string]string) Config {
	text := func(name string) string {
		p := properties.Group(name)
		if value, ok := set[name]; ok && p.Check(p.Clamp(value)) == "" {
			return p.Normal(p.Clamp(value))
		}
		return p.Default
	}
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(text(name), 10, 64) // checked by text
		return n
	}
	millis := func(name string) time.Duration { return time.Duration(number(name)) * time.Millisecond }
	return Config{
		Start:           text(properties.ShareOffsetReset),
		ReadCommitted:   text(properties.ShareIsolation) == "read_committed",
		MaxAttempts:     int(number(properties.ShareDeliveryLimit)),
		Backoff:         millis(properties.ShareBackoff),
		BackoffMax:      millis(properties.ShareBackoffMax),
		OrderByKey:      text(properties.ShareOrder) == "key",
		LockDuration:    millis(properties.ShareLockDuration),
		MaxLocks:        int(number(properties.ShareMaxLocks)),
		DeadLetterTopic: text(properties.DeadLetterTopic),
		DeadLetterCopy:  text(properties.DeadLetterCopy) == "true",
		Keep:            text(properties.ShareKeep) == "true",
		Paused:          text(properties.SharePaused) == "true",
	}
}

// Properties is the inverse of ParseConfig.
func (c *Config) Properties() map[string]string {
	isolation, order := "read_uncommitted", "none"
	if c.ReadCommitted {
		isolation = "read_committed"
	}
	if c.OrderByKey {
		order = "key"
	}
	millis := func(d time.Duration) string {
		if d < 0 {
			d = min(d, -time.Millisecond) // Forever must not become a valid 0
		}
		return strconv.FormatInt(d.Milliseconds(), 10)
	}
	return map[string]string{
		properties.ShareOffsetReset:   c.Start,
		properties.ShareIsolation:     isolation,
		properties.ShareDeliveryLimit: strconv.Itoa(c.MaxAttempts),
		properties.ShareBackoff:       millis(c.Backoff),
		properties.ShareBackoffMax:    millis(c.BackoffMax),
		properties.ShareOrder:         order,
		properties.ShareLockDuration:  millis(c.LockDuration),
		properties.ShareMaxLocks:      strconv.Itoa(c.MaxLocks),
		properties.DeadLetterTopic:    c.DeadLetterTopic,
		properties.DeadLetterCopy:     strconv.FormatBool(c.DeadLetterCopy),
		properties.ShareKeep:          strconv.FormatBool(c.Keep),
		properties.SharePaused:        strconv.FormatBool(c.Paused),
	}
}

// fieldNames names the fields whose properties can be invalid.
var fieldNames = map[string]string{
	properties.ShareOffsetReset: "Start", properties.ShareDeliveryLimit: "MaxAttempts", properties.ShareBackoff: "Backoff",
	properties.ShareBackoffMax: "BackoffMax", properties.ShareLockDuration: "LockDuration", properties.ShareMaxLocks: "MaxLocks",
	properties.DeadLetterTopic: "DeadLetterTopic",
}

// Validate checks the properties of c that have changed.
func (c *Config) Validate(changes map[string]string) error {
	invalid := func(name, rule string) error {
		return &engine.ConfigError{Property: name, Value: c.Properties()[name], Rule: rule + " (field QueueConfig." + fieldNames[name] + ")"}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if rule := properties.Group(name).Check(changes[name]); rule != "" {
			return invalid(name, rule)
		}
	}
	if c.Backoff > c.BackoffMax && (changes[properties.ShareBackoff] != "" || changes[properties.ShareBackoffMax] != "") {
		return invalid(properties.ShareBackoff, "must not exceed BackoffMax, which is "+c.BackoffMax.String())
	}
	return nil
}

// Defaults returns the properties that are stored for every new queue: those that differ from Kafka's defaults.
func Defaults(group string) map[string]string {
	return map[string]string{
		properties.ShareOffsetReset:   "earliest",
		properties.ShareIsolation:     "read_committed",
		properties.ShareDeliveryLimit: "20",
		properties.ShareBackoff:       "1000",
		properties.DeadLetterTopic:    DefaultDeadLetterTopic(group),
		properties.DeadLetterCopy:     "true",
		properties.ShareKeep:          "true",
	}
}

// DefaultDeadLetterTopic returns a valid topic name that no other group has as its default.
func DefaultDeadLetterTopic(group string) string {
	name := properties.DeadLetterPrefix + strings.Map(func(r rune) rune {
		if catalog.NotInTopicName(r) {
			return '_'
		}
		return r
	}, group)
	if name == properties.DeadLetterPrefix+group && len(name) <= catalog.TopicNameBytesMax {
		return name
	}
	sum := sha256.Sum256([]byte(group))
	suffix := "-" + hex.EncodeToString(sum[:4])
	return name[:min(len(name), catalog.TopicNameBytesMax-len(suffix))] + suffix
}

// redriveSuffix ends the name of a redrive group. No valid group ID has a NUL byte.
const redriveSuffix = "\x00redrive"

// redriveLeftMax is the number of dead letters that a redrive can leave in a partition, and still reach later ones.
const redriveLeftMax = 100_000

// RedriveGroup names the share group that records which of a group's dead letters have been redriven.
func RedriveGroup(group string) string { return group + redriveSuffix }

// IsRedriveGroup reports whether name is a result of RedriveGroup.
func IsRedriveGroup(name string) bool { return strings.HasSuffix(name, redriveSuffix) }

// ShareConfig implements share.Options.Config.
func ShareConfig(configs engine.Configs, group string) (sharetype.Config, <-chan struct{}) {
	changed := configs.ResourceChanged(groupconfig.Resource(group))
	c := ReadConfig(configs, group)
	if IsRedriveGroup(group) {
		c.ReadCommitted, c.MaxAttempts, c.MaxLocks = true, math.MaxInt32, redriveLeftMax
	}
	return sharetype.Config{ReadCommitted: c.ReadCommitted, Keep: c.Keep, Internal: IsRedriveGroup(group), Config: queue.Config{
		Group: group, DeliveryLimit: c.MaxAttempts, MaxLocks: c.MaxLocks, LockMillis: c.LockDuration.Milliseconds(),
		BackoffMillis: c.Backoff.Milliseconds(), BackoffMaxMillis: c.BackoffMax.Milliseconds(),
		OrderByKey: c.OrderByKey, DeadLetters: c.DeadLetterTopic != "", Paused: c.Paused,
	}}, changed
}

// ConfigChanges returns the properties that alter changes in c, if they are valid. alter may be nil.
func ConfigChanges(c Config, alter func(*Config)) (map[string]string, error) {
	if alter == nil {
		return nil, nil
	}
	before := c.Properties()
	alter(&c)
	changes := c.Properties()
	maps.DeleteFunc(changes, func(name, value string) bool { return value == before[name] })
	return changes, c.Validate(changes)
}
