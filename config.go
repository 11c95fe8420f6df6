package leat

import (
	"log/slog"
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/testhooks"
)

// Clock is where a Log takes the time from. Tests bring their own, see package
// leattest.
//
//	type Clock interface {
//		// Now returns the current time.
//		Now() time.Time
//		// NewTimer returns a timer that fires once, d from now; at once if d is
//		// not positive.
//		NewTimer(d time.Duration) Timer
//	}
type Clock = base.Clock

// Timer is a timer of a Clock.
//
//	type Timer interface {
//		// C delivers the time at which the timer fired.
//		C() <-chan time.Time
//		// Stop keeps the timer from firing; it reports whether it did.
//		Stop() bool
//		// Reset makes the timer fire d from now; it reports whether it was
//		// running.
//		Reset(d time.Duration) bool
//	}
//
// After Stop or Reset returned, C delivers nothing of the time before, as with
// time.Timer.
type Timer = base.Timer

// Config says where a Log lives and what it may use. Zero values are defaults.
type Config struct {
	// Dir is the directory of the Log; it is made if it is missing. Required
	// unless InMemory is set. One Log at a time may have it open, in any process.
	Dir string
	// InMemory keeps the Log in memory only; it is gone with Close. For tests.
	InMemory bool

	// TopicDefaults is what topics inherit in the fields that they leave zero.
	TopicDefaults TopicConfig
	// AutoCreateTopics makes a topic on the first produce to it
	// (auto.create.topics.enable, which Kafka has on; here it is off by default).
	AutoCreateTopics bool
	// DisableTopicDeletion rejects DeleteTopics requests on every Kafka listener of this Log, and so
	// in its console (delete.topic.enable=false). Log.DeleteTopic still works.
	DisableTopicDeletion bool

	// Logger receives diagnostics; nil means none.
	Logger *slog.Logger
	// Clock is the time; nil means the system's.
	Clock Clock
	// Hooks are called when something happens that a program may want to know.
	Hooks Hooks

	// CacheBytes bounds the cache of blocks read from disk. Rows of tables that are looked up take up to
	// half of it. Default 32 MiB.
	CacheBytes int64
	// TailCacheBytes bounds the newest batches, kept in memory for consumers that
	// follow the tail. Default 32 MiB.
	TailCacheBytes int64
	// MemTableBytes is the size of a memtable; up to four exist under load.
	// Default 16 MiB, at least 1 MiB. A larger one raises throughput a little; its flushes
	// take longer, and fsyncs are slower during them. It is limited to 1/128 of the volume.
	MemTableBytes int64

	// RetentionCheckInterval is the time between two looks at what retention
	// removes (log.retention.check.interval.ms). Default 5 minutes; negative
	// means only on demand, by Topic.ApplyRetention.
	RetentionCheckInterval time.Duration
	// CompactionInterval is the time between two looks at what can be compacted
	// (log.cleaner.backoff.ms). Default 15 s; negative means only on demand, by
	// Topic.Compact.
	CompactionInterval time.Duration
	// CompactionBytesPerSecond bounds what compaction reads and writes
	// (log.cleaner.io.max.bytes.per.second). Default 64 MiB; negative means no
	// bound.
	CompactionBytesPerSecond int64
	// ScrubBytesPerSecond bounds how fast the Log reads all that it has stored, once a week, to find damage
	// before a reader does: Hooks.DataDamaged tells of it, and a cluster replaces the replica. It goes on where it
	// was when the Log is opened again. Default 4 MiB; negative means never.
	ScrubBytesPerSecond int64
	// ProducerIDExpiration is for how long a silent producer's sequence is
	// remembered (producer.id.expiration.ms). Default 24 hours.
	ProducerIDExpiration time.Duration
	// MaxTransactionTimeout is the longest transaction timeout that a Kafka producer may request
	// (transaction.max.timeout.ms): 1 ms to 2,147,483,647 ms, in a cluster at least the 10 s that
	// updates use. Default 1 hour.
	MaxTransactionTimeout time.Duration

	// Groups are the settings of the group coordinator.
	Groups GroupsConfig

	// Cluster makes the Log a node of a cluster; nil means that it is on its own.
	Cluster *ClusterConfig

	// Machine is for package leattest, which puts disks and networks of its own in
	// place of the machine's. Programs leave it zero.
	Machine testhooks.Machine

	fs store.FS // nil: chosen by InMemory
}

const (
	memTableBytesMin          = 1 << 20
	defaultRetentionCheck     = 5 * time.Minute
	defaultCompactionInterval = 15 * time.Second
	defaultCompactionRate     = 64 << 20
	defaultScrubRate          = 4 << 20

	// clusterTransactionTimeoutMin is the transaction timeout of a cluster's updates.
	clusterTransactionTimeoutMin = 10 * time.Second
)

func (c Config) withDefaults() Config {
	if c.Clock == nil {
		c.Clock = base.SystemClock{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.RetentionCheckInterval == 0 {
		c.RetentionCheckInterval = defaultRetentionCheck
	}
	if c.CompactionInterval == 0 {
		c.CompactionInterval = defaultCompactionInterval
	}
	if c.CompactionBytesPerSecond == 0 {
		c.CompactionBytesPerSecond = defaultCompactionRate
	}
	if c.ScrubBytesPerSecond == 0 {
		c.ScrubBytesPerSecond = defaultScrubRate
	}
	c.Groups = c.Groups.withDefaults()
	if c.fs == nil {
		c.fs = c.Machine.FS
	}
	if c.fs == nil && c.InMemory {
		c.fs = store.NewMemFS()
	}
	if c.Dir == "" && c.fs != nil {
		c.Dir = "leat"
	}
	return c
}

// validate returns a *ConfigError for the first field that breaks its rule.
func (c Config) validate() error {
	bad := func(field, value, rule string) error {
		return &ConfigError{Property: field, Value: value, Rule: rule}
	}
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	switch {
	case c.Dir == "" && c.fs == nil && c.Machine.FS == nil && !c.InMemory:
		return bad("Dir", "", "must name a directory, or InMemory must be set")
	case c.Dir != "" && c.InMemory:
		return bad("Dir", c.Dir, "must be empty when InMemory is set")
	case c.CacheBytes < 0:
		return bad("CacheBytes", number(c.CacheBytes), "must not be negative")
	case c.TailCacheBytes < 0:
		return bad("TailCacheBytes", number(c.TailCacheBytes), "must not be negative")
	case c.MemTableBytes != 0 && c.MemTableBytes < memTableBytesMin:
		return bad("MemTableBytes", number(c.MemTableBytes), "must be at least 1 MiB")
	case c.MemTableBytes > 2<<30:
		return bad("MemTableBytes", number(c.MemTableBytes), "must be at most 2 GiB")
	case c.ProducerIDExpiration < 0:
		return bad("ProducerIDExpiration", c.ProducerIDExpiration.String(), "must not be negative")
	case c.MaxTransactionTimeout != 0 && (c.MaxTransactionTimeout < time.Millisecond || c.MaxTransactionTimeout > math.MaxInt32*time.Millisecond):
		return bad("MaxTransactionTimeout", c.MaxTransactionTimeout.String(), "must be from 1ms to 2147483647ms")
	case c.MaxTransactionTimeout != 0 && c.MaxTransactionTimeout < clusterTransactionTimeoutMin && c.Cluster != nil:
		return bad("MaxTransactionTimeout", c.MaxTransactionTimeout.String(), "must be at least 10s in a cluster, whose updates are transactions")
	}
	if err := c.Groups.validate(); err != nil {
		return err
	}
	if c.Cluster != nil {
		if err := c.Cluster.validate(); err != nil {
			return err
		}
	} else if n := c.TopicDefaults.ReplicationFactor; n > 1 {
		return bad("TopicDefaults.ReplicationFactor", strconv.Itoa(n), "must be 1 on a Log without a cluster")
	}
	if c.TopicDefaults.Table {
		return bad("TopicDefaults.Table", "true", "must be said of each topic that is a table")
	}
	return c.TopicDefaults.validate()
}
