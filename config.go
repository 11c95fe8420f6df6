package leat

import (
	"cmp"
	"log/slog"
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/topic/policy"
)

// Clock is the time source of a Log. Tests can substitute their own; see package leattest.
//
//	type Clock interface {
//		// Now returns the current time.
//		Now() time.Time
//		// NewTimer returns a timer that fires once, after d, or immediately
//		// if d is not positive.
//		NewTimer(d time.Duration) Timer
//	}
type Clock = base.Clock

// Timer is a timer created by a [Clock].
//
//	type Timer interface {
//		// C delivers the time at which the timer fired.
//		C() <-chan time.Time
//		// Stop prevents the timer from firing and reports whether it did so.
//		Stop() bool
//		// Reset makes the timer fire after d and reports whether it was
//		// running.
//		Reset(d time.Duration) bool
//	}
//
// As with [time.Timer], C delivers no stale value after Stop or Reset returns.
type Timer = base.Timer

// Config configures a [Log]. Zero values select the defaults.
//
// The settings that govern deletion are stored with the data, as its deletion policy. For these, a zero value keeps the
// stored one, and [Log.Alerts] reports it unless it is the default:
//
//   - TopicDefaults: CleanupPolicy, the fields of retention, compaction and segments, TimestampType and MessageTimestampAfterMax
//   - Groups.OffsetsRetention and ProducerIDExpiration
//   - whether RetentionCheckInterval and CompactionInterval are negative
//
// A cluster has one policy. While nodes set different values, the one that keeps the most applies, and [Log.Alerts] reports it.
type Config struct {
	// Dir is the data directory, which is created if missing. It is required unless InMemory is
	// set. Only one Log at a time, across all processes, can have it open, unless all are ReadOnly.
	Dir string
	// InMemory keeps all data in memory and discards it on Close. It is intended for tests.
	InMemory bool
	// WaitForLock makes Open wait until its context ends while another Log has Dir open, instead of returning [ErrLocked].
	// A new process then takes over as soon as the old one closes or dies; see [redeploying].
	// Meanwhile Health reports a Log that is live but not ready, and the bucket is not used.
	//
	// [redeploying]: https://github.com/leatlog/leat/blob/main/docs/how-to/redeploy.md
	WaitForLock bool
	// Socket, if set to [UnixSocket](), lets [Dial], the command line and its console reach the running Log through Dir.
	Socket Socket
	// ReadOnly opens the existing directory of a stopped standalone Log, a checkpoint or a backup, and changes nothing in it or
	// in the bucket. It works after a crash, on a read-only mount and on a full disk. Calls that write, including
	// JoinGroup, Work and Checkpoint, return [ErrReadOnly]. Retention, compaction and schedules do not run.
	//
	// Read-only Logs can share a directory, but lock out a writer until they close. See [read-only Logs].
	//
	// [read-only Logs]: https://github.com/leatlog/leat/blob/main/docs/reference/directory.md#read-only-logs
	ReadOnly bool
	// Encryption, if set, encrypts the files in Dir and its checkpoints: for example, [KeyFile]("/run/secrets/leat.keys"). Without the
	// key, the data is lost. If the keys do not fit the directory, Open returns [ErrEncryptionKey]. To encrypt an existing directory,
	// use [Convert]. A bucket needs [EncryptedBucket]. See [encryption].
	//
	// [encryption]: https://github.com/leatlog/leat/blob/main/docs/how-to/encryption.md
	Encryption KeySource

	// TopicDefaults supplies the values of fields that a topic's config leaves zero.
	TopicDefaults TopicConfig
	// ResetDeletionPolicy makes the zero fields of the deletion policy select their defaults, and replace the stored values. That may
	// delete records. It does not affect the topics' own configs, or Remote.
	ResetDeletionPolicy bool
	// AutoCreateTopics creates a topic on the first produce to it (auto.create.topics.enable), or when a
	// worker of a queue names it. Unlike in Kafka, it is off by default.
	AutoCreateTopics bool
	// DisableTopicDeletion rejects DeleteTopics requests on every Kafka listener of this Log, and so
	// in its console and in dialed Logs (delete.topic.enable=false). Its own DeleteTopic still works.
	DisableTopicDeletion bool

	// Logger receives diagnostics. If nil, warnings and errors go to [slog.Default]. For silence, use [slog.DiscardHandler].
	Logger *slog.Logger
	// Clock is the time source. If nil, the system clock is used. A step of the clock does not add to the age of
	// data, and data that became due during downtime is deleted only after about an hour; see [wrong clocks].
	//
	// [wrong clocks]: https://github.com/leatlog/leat/blob/main/docs/reference/clocks.md
	Clock Clock
	// Hooks notify the program of events in the Log.
	Hooks Hooks
	// Health, if not nil, reports the Log's state to probes, from before Open returns.
	Health *Health

	// MemoryBudget is the memory, in bytes, from which the sizes of all buffers and caches derive; explicit sizes still
	// apply. The documented defaults are those for 256 MiB. A smaller budget scales them down, and the rest of a larger
	// one goes to the block cache. It is not a limit on the process; see [capacity planning].
	//
	// The minimum is 16 MiB. The default is a quarter of the lower of GOMEMLIMIT and the cgroup's limit, up to 256 MiB.
	//
	// [capacity planning]: https://github.com/leatlog/leat/blob/main/docs/reference/capacity.md
	MemoryBudget int64
	// CacheBytes is the size of the block cache. Table row lookups use up to three quarters of it.
	// Default 32 MiB. If it is set, the cache keeps its contents while the Log is idle.
	CacheBytes int64
	// TailCacheBytes is the size of the cache of recent batches, which serves consumers that are
	// caught up. Default 32 MiB.
	TailCacheBytes int64
	// IndexBytes limits the memory of all indexes; see [Index]. It is used in addition to the memory budget, and only if the
	// program declares an index. The default is half of the budget, 128 MiB, which holds about 1.5 million entries.
	IndexBytes int64
	// MemTableBytes is the size of a memtable; up to four exist under load. A larger size raises
	// throughput slightly, but flushes take longer and slow down concurrent fsyncs. Default 16 MiB,
	// minimum 1 MiB, capped at 1/128 of the volume.
	MemTableBytes int64

	// RetentionCheckInterval is the time between retention checks
	// (log.retention.check.interval.ms). Default 5 minutes. If negative, retention runs only
	// through [Topic.ApplyRetention].
	//
	// The first check runs one interval after Open. If no check has finished for an hour, or for the
	// interval if that is longer, Open starts one immediately. Retention therefore also works in a
	// program that runs only briefly.
	RetentionCheckInterval time.Duration
	// CompactionInterval is the time between checks for partitions to compact
	// (log.cleaner.backoff.ms). Default 15 s. If negative, compaction runs only through
	// [Topic.Compact].
	CompactionInterval time.Duration
	// CompactionBytesPerSecond limits the read and write rate of all compactions together
	// (log.cleaner.io.max.bytes.per.second). Negative means no limit. The default is 64 MiB, and does not apply to [Log.Erase].
	CompactionBytesPerSecond int64
	// ScrubBytesPerSecond limits the read rate of the scrub, which verifies all stored data once a
	// week to detect corruption before a reader hits it. Corruption is reported to
	// Hooks.DataDamaged, and a cluster rebuilds the replica. The scrub resumes where it left off
	// when the Log is reopened. By default the rate follows the stored size, so that a pass ends
	// within the week, and is at least 4 MiB. Negative disables scrubbing.
	ScrubBytesPerSecond int64
	// ProducerIDExpiration is how long the sequence numbers of an idle producer are kept
	// (producer.id.expiration.ms). Default 24 hours.
	ProducerIDExpiration time.Duration
	// MaxTransactionTimeout is the longest transaction timeout that a Kafka producer may request
	// (transaction.max.timeout.ms): 1 ms to 2,147,483,647 ms. In a cluster it must be at least 10
	// s, the timeout that Update uses. Default 1 hour.
	MaxTransactionTimeout time.Duration

	// Groups configures the group coordinator.
	Groups GroupsConfig

	// Remote is a bucket for the continuous backup and for tiered storage. If nil, all data is only on disk.
	Remote *RemoteConfig
	// EndBackup records that the directory is meant to run without the continuous backup that it has had. Otherwise, a start
	// without Remote, with ReadOnly or as a cluster node raises an alert and calls Hooks.BackupFailed. Set it for one start.
	// It does not change the bucket, and a later start with Remote resumes the backup.
	EndBackup bool

	// Cluster makes the Log a cluster node. Set it to a *replication.Config. If nil, the Log is standalone.
	Cluster Cluster

	//lint:ignore U1000 package seam reaches it through its promoted method
	machineSlot // lets leat's tests substitute the disk and the network
}

//lint:ignore U1000 see Config
type machineSlot = seam.Slot

// Cluster is the type of Config.Cluster. Its only implementation is [replication.Config], so that only programs that
// import that package build the Raft library. A nil *replication.Config means a standalone Log too, although the
// interface then does not equal nil; replication.ConfigOf returns the pointer.
//
// [replication.Config]: https://pkg.go.dev/github.com/leatlog/leat/replication#Config
type Cluster interface {
	// Plug gives Open the code of a node. Programs do not call it.
	Plug() plug.Plug
}

// clustered reports whether c is the config of a cluster node.
func (c *Config) clustered() bool { return plug.NodeOf(c.Cluster) != nil }

const (
	memTableBytesMin          = 1 << 20
	defaultRetentionCheck     = 5 * time.Minute
	defaultCompactionInterval = 15 * time.Second
	defaultCompactionRate     = 64 << 20

	// clusterTransactionTimeoutMin is the transaction timeout of Update in a cluster.
	clusterTransactionTimeoutMin = 10 * time.Second
)

func (c Config) withDefaults() Config {
	if c.Clock == nil {
		c.Clock = base.SystemClock{}
	}
	c.Logger = statelog.OrDefault(c.Logger)
	c.RetentionCheckInterval = cmp.Or(c.RetentionCheckInterval, defaultRetentionCheck)
	c.CompactionInterval = cmp.Or(c.CompactionInterval, defaultCompactionInterval)
	c.CompactionBytesPerSecond = cmp.Or(c.CompactionBytesPerSecond, defaultCompactionRate)
	c.Groups = GroupsConfig(groupconfig.Config(c.Groups).WithDefaults())
	machine := seam.Of(&c)
	if machine.FS == nil && c.InMemory {
		machine.FS = db.NewMemFS()
	}
	if c.Dir == "" && machine.FS != nil {
		c.Dir = "leat"
	}
	return c
}

// policyOf returns the settings of c that are stored with the data. c must not have its defaults yet.
func policyOf(c *Config) policy.Options {
	o := policy.Options{Reset: c.ResetDeletionPolicy, ReadOnly: c.ReadOnly}
	o.Explicit = policy.Policy{Topics: c.TopicDefaults.internal(), OffsetsRetention: c.Groups.OffsetsRetention, ProducerIDExpiration: c.ProducerIDExpiration,
		RetentionInterval: c.RetentionCheckInterval, CompactionInterval: c.CompactionInterval}
	o.Fixed.OffsetsPartitions = c.Groups.OffsetsPartitions
	if node := plug.NodeOf(c.Cluster); node != nil {
		o.Node = node.ID()
		o.Fixed.ReplicationFactor, o.Fixed.ShardsPerFactor = node.Bootstrap()
	}
	return o
}

// Validate returns the error that [Open] would return for an invalid field, usually a
// [*ConfigError]. It calls Cluster.TLS to check the node's certificate, but neither opens the directory
// nor binds an address. It therefore checks Cluster.Seeds as for an empty directory.
func (c Config) Validate() error {
	if err := c.validate(); err != nil {
		return err
	}
	if node := plug.NodeOf(c.Cluster); node != nil {
		return public(node.ValidateFirstStart())
	}
	return nil
}

// validate returns a *ConfigError for the first field that is invalid with any directory.
func (c Config) validate() error {
	if err := c.validateOwn(); err != nil {
		return err
	}
	if node := plug.NodeOf(c.Cluster); node != nil {
		return node.Validate()
	}
	return nil
}

// validateOwn is validate without the fields of c.Cluster.
func (c Config) validateOwn() error {
	bad := func(field, value, rule string) error {
		return &ConfigError{Property: field, Value: value, Rule: rule}
	}
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	simulatedDisk := seam.Of(&c).FS != nil
	switch {
	case c.Dir == "" && !simulatedDisk && !c.InMemory:
		return bad("Dir", "", "must name a directory, or InMemory must be set")
	case c.Dir != "" && c.InMemory:
		return bad("Dir", c.Dir, "must be empty when InMemory (--in-memory) is set")
	case c.Socket.start != nil && (c.InMemory || simulatedDisk):
		return bad("Socket", "true", "requires a directory on disk")
	case c.ReadOnly && (c.InMemory || c.clustered()):
		return bad("ReadOnly", "true", "requires the directory of a standalone Log")
	case c.ReadOnly && (c.Socket.start != nil || c.EndBackup || c.ResetDeletionPolicy || c.Remote != nil && c.Remote.TakeOver):
		return bad("ReadOnly", "true", "must not be combined with Socket, EndBackup, ResetDeletionPolicy or Remote.TakeOver, which write")
	case c.MemoryBudget != 0 && c.MemoryBudget < int64(memory.Min):
		return bad("MemoryBudget", number(c.MemoryBudget), "must be at least 16 MiB")
	case c.CacheBytes < 0:
		return bad("CacheBytes", number(c.CacheBytes), "must not be negative")
	case c.IndexBytes < 0:
		return bad("IndexBytes", number(c.IndexBytes), "must not be negative")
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
	case c.MaxTransactionTimeout != 0 && c.MaxTransactionTimeout < clusterTransactionTimeoutMin && c.clustered():
		return bad("MaxTransactionTimeout", c.MaxTransactionTimeout.String(), "must be at least 10s in a cluster, the transaction timeout of Update and Process")
	}
	if err := groupconfig.Config(c.Groups).Validate(); err != nil {
		return public(err)
	}
	if n := c.TopicDefaults.ReplicationFactor; n > 1 && !c.clustered() {
		return bad("TopicDefaults.ReplicationFactor", strconv.Itoa(n), "must be 1 on a standalone Log")
	}
	if c.Remote != nil {
		if c.EndBackup && !c.Remote.ReadOnly && !c.clustered() {
			return bad("EndBackup", "true", "must not be combined with a writable Config.Remote (--bucket)")
		}
		if err := remoteConfigOf(c.Remote).Validate(c.clustered()); err != nil {
			return public(err)
		}
		uploadsPlaintext := !bucket.IsEncrypted(c.Remote.Bucket) && !c.Remote.ReadOnly && !c.ReadOnly
		if c.Encryption != nil && uploadsPlaintext && !c.Remote.AllowUnencrypted {
			return bad("Remote.AllowUnencrypted", "false", "must be set if the directory is encrypted and the bucket is not, because the bucket "+
				"would get the records as plaintext; otherwise use EncryptedBucket")
		}
	}
	if d := &c.TopicDefaults; d.RemoteStorage || d.RemoteCopyDisabled || d.RemoteDeleteOnDisable {
		return bad("TopicDefaults.RemoteStorage", "true", "must be set per topic, like RemoteCopyDisabled and RemoteDeleteOnDisable")
	}
	if c.TopicDefaults.AlterExisting {
		return bad("TopicDefaults.AlterExisting", "true", "must be set per topic")
	}
	if c.TopicDefaults.Table {
		return bad("TopicDefaults.Table", "true", "must be set per topic")
	}
	if d := c.TopicDefaults.RowTTL; d != 0 {
		return bad("TopicDefaults.RowTTL", d.String(), "must be set per topic")
	}
	return public(c.TopicDefaults.internal().Validate())
}
