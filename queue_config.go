package leat

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/raftmeta"
)

// QueueConfig holds the settings of a queue, which all its workers share. They are the properties of the
// queue's share group, so Kafka's tools can change them too. Every field has its effective value: zero
// does not select a default. Durations are truncated to milliseconds.
//
// The defaults below are stored when this package creates a queue, except for properties that are already
// set. A share group that a Kafka client creates has Kafka's defaults instead.
type QueueConfig struct {
	// Start is where the queue starts in a topic that it has not read before: "earliest", the default,
	// "latest", or a duration such as "by_duration:PT1H" (share.auto.offset.reset).
	Start string
	// ReadCommitted skips the records of aborted transactions, and waits for open ones. Default true
	// (share.isolation.level).
	ReadCommitted bool
	// MaxAttempts is the number of attempts after which a job becomes a dead letter: 2 to 32,767. Default
	// 20 (share.delivery.count.limit).
	MaxAttempts int
	// Backoff is the delay after a job's first failure. It doubles with each attempt up to BackoffMax, and
	// up to a quarter is added to spread the retries. Backoff is at most BackoffMax, which is at most a year.
	// Defaults 1 s and 1 h (leat.share.backoff.ms, leat.share.backoff.max.ms).
	Backoff, BackoffMax time.Duration
	// OrderByKey delivers the records of each key in a partition one at a time, in offset order, also across
	// retries. A delayed record takes its place when it is due, and records without a key have no order. It
	// applies to the records that the queue reads from then on. Default false (leat.share.order).
	OrderByKey bool
	// LockDuration is how long a job stays with a worker that has stopped responding: 1 s to 12 h. In a
	// cluster it must be at least three times the latency of a write. Default 30 s
	// (share.record.lock.duration.ms).
	LockDuration time.Duration
	// MaxLocks limits the jobs of one partition that workers hold at a time: 100 to 100,000. Default 2,000
	// (share.partition.max.record.locks).
	MaxLocks int
	// DeadLetterTopic receives the jobs that have failed permanently; with "" they are dropped. Its name must
	// begin with "dlq.". The default is "dlq." and the group. If that is not a valid topic name, it gets '_' for
	// invalid characters, is shortened if necessary, and ends in '-' and a hash of the group.
	// The Log creates that topic when it is needed, with a MaxMessageBytes of 4 MiB; any other
	// must exist, and dead letters wait for it (errors.deadletterqueue.topic.name).
	//
	// A dead letter has [DeadLetterErrorHeader] and the other headers of KIP-1191.
	DeadLetterTopic string
	// DeadLetterCopy includes a job's key, value and headers in its dead letter, if they fit in the topic's
	// MaxMessageBytes. [Log.Redrive] needs them. Default true (errors.deadletterqueue.copy.record.enable).
	DeadLetterCopy bool
	// Keep makes retention wait for the records that the queue has not read or is running, so delete a queue
	// that is no longer used. It does not affect compaction. Default true (leat.share.keep).
	//
	// It protects only the partitions that a worker has attached to the queue: none after [Log.AlterQueue]
	// alone, and not those added since a worker last ran. To attach topics without running a job, call
	// [Log.NewWorker] and close the worker.
	Keep bool
}

func parseQueueConfig(set map[string]string) QueueConfig {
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
	return QueueConfig{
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
	}
}

// texts is the inverse of parseQueueConfig.
func (c *QueueConfig) texts() map[string]string {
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
	}
}

// queueFields names the fields whose properties can be invalid.
var queueFields = map[string]string{
	properties.ShareOffsetReset: "Start", properties.ShareDeliveryLimit: "MaxAttempts", properties.ShareBackoff: "Backoff",
	properties.ShareBackoffMax: "BackoffMax", properties.ShareLockDuration: "LockDuration", properties.ShareMaxLocks: "MaxLocks",
	properties.DeadLetterTopic: "DeadLetterTopic",
}

// validate checks the properties of c that have changed.
func (c *QueueConfig) validate(changes map[string]string) error {
	invalid := func(name, rule string) error {
		return &ConfigError{Property: name, Value: c.texts()[name], Rule: rule + " (field QueueConfig." + queueFields[name] + ")"}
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

// queueDefaults returns the defaults of QueueConfig that differ from Kafka's.
func queueDefaults(group string) map[string]string {
	return map[string]string{
		properties.ShareOffsetReset:   "earliest",
		properties.ShareIsolation:     "read_committed",
		properties.ShareDeliveryLimit: "20",
		properties.ShareBackoff:       "1000",
		properties.DeadLetterTopic:    defaultDeadLetterTopic(group),
		properties.DeadLetterCopy:     "true",
		properties.ShareKeep:          "true",
	}
}

func defaultDeadLetterTopic(group string) string {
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

func groupResource(group string) raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceGroup, Name: group}
}

func (l *Log) queueConfig(group string) QueueConfig {
	return parseQueueConfig(l.configs.Configured(groupResource(group)))
}

// shareConfig implements share.Options.Config.
func (l *Log) shareConfig(group string) (share.Config, <-chan struct{}) {
	changed := l.configs.ResourceChanged(groupResource(group))
	c := l.queueConfig(group)
	if isRedriveGroup(group) {
		c.ReadCommitted, c.MaxAttempts, c.MaxLocks = true, math.MaxInt32, redriveLeftMax
	}
	return share.Config{ReadCommitted: c.ReadCommitted, Keep: c.Keep, Internal: isRedriveGroup(group), Config: queue.Config{
		Group: group, DeliveryLimit: c.MaxAttempts, MaxLocks: c.MaxLocks, LockMillis: c.LockDuration.Milliseconds(),
		BackoffMillis: c.Backoff.Milliseconds(), BackoffMaxMillis: c.BackoffMax.Milliseconds(),
		OrderByKey: c.OrderByKey, DeadLetters: c.DeadLetterTopic != "",
	}}, changed
}

// AlterQueue changes the settings of a group's queue, and blocks until the change is durable. Running
// workers follow it at once. To configure a queue before it reads anything, call AlterQueue before its
// first worker starts.
//
// alter receives the current settings, or the defaults for a new queue. Only the fields that it changes
// are stored. AlterQueue returns [ErrNoQueues], an [*InvalidNameError], a [*ConfigError], or
// [ErrUnknownGroup] for the name of a consumer group, and then changes nothing.
func (l *Log) AlterQueue(ctx context.Context, group string, alter func(*QueueConfig)) error {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return err
	}
	defer l.end()
	if alter == nil {
		return &ConfigError{Property: "alter", Value: "nil", Rule: "must be a function"}
	}
	return l.alterQueue(ctx, group, alter)
}

// alterQueue stores the defaults of a new queue, and the changes of alter, which may be nil.
func (l *Log) alterQueue(ctx context.Context, group string, alter func(*QueueConfig)) error {
	if err := l.configs.RefreshConfigs(ctx); err != nil { // a change may look like none to a node that lags
		return l.mapError(err)
	}
	stored := l.configs.Configured(groupResource(group))
	defaults := queueDefaults(group)
	maps.DeleteFunc(defaults, func(name, _ string) bool { _, set := stored[name]; return set })
	if len(defaults) > 0 {
		if partitions, err := l.registeredPartitions(ctx, group); err != nil {
			return err
		} else if len(partitions) > 0 { // the queue is not new
			defaults = nil
		}
	}
	changes := make(map[string]string)
	if alter != nil {
		c := parseQueueConfig(overlay(defaults, stored))
		before := c.texts()
		func() {
			defer l.callouts.Enter(&c)()
			alter(&c)
		}()
		changes = c.texts()
		maps.DeleteFunc(changes, func(name, value string) bool { return value == before[name] })
		if err := c.validate(changes); err != nil {
			return err
		}
	}
	if err := l.registerQueue(ctx, group); err != nil || len(defaults)+len(changes) == 0 {
		return err
	}
	return l.mapError(l.configs.AlterConfigured(ctx, groupResource(group), func(now map[string]string) (map[string]string, error) {
		return overlay(defaults, now, changes), nil
	}))
}

// overlay merges properties; later ones win.
func overlay(layers ...map[string]string) map[string]string {
	all := make(map[string]string)
	for _, layer := range layers {
		maps.Copy(all, layer)
	}
	return all
}
