package multiraft

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// Defaults for Config.
const (
	DefaultTick              = 100 * time.Millisecond
	DefaultElectionTicks     = 5
	DefaultHeartbeatTicks    = 1
	DefaultSnapshotEntries   = 4096
	DefaultLogTailEntries    = 16384
	DefaultMaxUnappliedBytes = 64 << 20
	DefaultProposeTimeout    = 10 * time.Second
)

// Config configures a Node. Zero values select the defaults.
type Config struct {
	// Transport is the node's transport. It must be listening and have its cluster id. The Node
	// does not close it.
	Transport *Transport
	// Store holds the Raft logs and partitions. It must stay open until the Node is closed. The
	// Node does not close it.
	Store *store.Store
	// Dir is the directory for dragonboat's own files. It must not be shared with another Node.
	Dir string
	// FS is the file system of Dir. Nil means the operating system's.
	FS *FS
	// Tick is Raft's unit of time, from 1 ms to 1 s. The default is 100 ms. It should be at least
	// the round-trip time between nodes. Every tick costs CPU time for each shard, even an idle
	// one.
	Tick time.Duration
	// ElectionTicks is the election timeout: how long a replica waits without hearing from its
	// leader before it campaigns, randomized up to twice this value. It must be at least 5, the
	// default, and more than twice HeartbeatTicks. Kafka's closest equivalent is
	// replica.lag.time.max.ms.
	ElectionTicks int
	// HeartbeatTicks is the leader's heartbeat interval. The default is 1.
	HeartbeatTicks int
	// StepWorkers is the number of goroutines that write and fsync the Raft logs, each for a subset
	// of the shards. One worker needs the fewest fsyncs and messages; use more if one is CPU-bound.
	// The default is one per eight processors, at most 4.
	StepWorkers int
	// SnapshotEntries is the number of applied entries between a shard's Raft snapshots. The
	// default is 4096. A data shard's snapshot takes only a few hundred bytes, because its state is
	// already on disk. Entries after the latest snapshot are scanned at startup.
	SnapshotEntries int
	// LogTailEntries is the number of entries that a shard's Raft log retains below its latest
	// snapshot, for lagging replicas. The default is 16384. Batches removed by retention or
	// compaction occupy disk space until their entries leave the log; CompactLog removes the
	// entries sooner.
	LogTailEntries int
	// LogReaders returns the applied indexes of the other replicas of a data shard that should be
	// able to catch up from this node's log, which starts at first. It is called before entries
	// are removed, and the entries after those indexes are retained without limit; see
	// DataShard.ReleaseLog. Calls for one replica are sequential. If it is nil, entries are
	// retained only for the receivers of this node's Raft snapshots.
	LogReaders func(ctx context.Context, shard base.ShardID, first base.RaftIndex) []base.RaftIndex
	// MaxUnappliedBytes limits the memory of a shard's unapplied proposals; beyond it, proposals
	// return ErrBusy. The default is 64 MiB.
	MaxUnappliedBytes int
	// ProposeTimeout is how long a proposal waits for its result before it fails with ErrTimeout.
	// An idempotent batch remains proposed for its retries to join. The default is 10 s.
	ProposeTimeout time.Duration
	// Transacts reports whether every node of the cluster supports transactions and no node without
	// that support can join. It is called before a transactional batch is proposed, because an
	// older node would stop at that entry in the Raft log. Nil means false.
	Transacts func() bool
	// OnLeaderChange is called when the leader of a local shard changes; leader is 0 if there is
	// none. Calls are sequential and must return quickly.
	OnLeaderChange func(shard base.ShardID, leader base.ReplicaID, term uint64)
	// OnPartitions is called when a local shard has gained or lost partitions, after the change is
	// visible to readers. It must return quickly.
	OnPartitions func(shard base.ShardID)
	// OnFail is called once if the node fails because its disk is unwritable or holds unreadable
	// data. Replication then stops, and every call returns the error, which matches
	// storetype.ErrFailed. OnFail must not call Close.
	OnFail func(error)
	// Logger receives diagnostics. Nil discards them.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.FS == nil {
		c.FS = osFS()
	}
	if c.Tick == 0 {
		c.Tick = DefaultTick
	}
	if c.ElectionTicks == 0 {
		c.ElectionTicks = DefaultElectionTicks
	}
	if c.HeartbeatTicks == 0 {
		c.HeartbeatTicks = DefaultHeartbeatTicks
	}
	if c.StepWorkers == 0 {
		c.StepWorkers = min(max(runtime.GOMAXPROCS(0)/8, 1), 4)
	}
	if c.SnapshotEntries == 0 {
		c.SnapshotEntries = DefaultSnapshotEntries
	}
	if c.LogTailEntries == 0 {
		c.LogTailEntries = DefaultLogTailEntries
	}
	if c.MaxUnappliedBytes == 0 {
		c.MaxUnappliedBytes = scaleQueue(c.Store, DefaultMaxUnappliedBytes)
	}
	if c.ProposeTimeout == 0 {
		c.ProposeTimeout = DefaultProposeTimeout
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// scaleQueue adapts the default size of a queue of entries to the memory budget of s, which may be nil.
func scaleQueue(s *store.Store, bytes int) int {
	return max(s.Memory().Scale(bytes), 2*DefaultMaxFrameBytes)
}

func (c *Config) validate() error {
	switch {
	case c.Transport == nil:
		return errors.New("replication: Transport is not set")
	case c.Store == nil:
		return errors.New("replication: Store is not set")
	case c.Dir == "":
		return errors.New("replication: Dir is not set")
	case c.Transport.Addr() == "":
		return errors.New("replication: Transport is not listening and has no RaftAddr")
	case c.Transport.ClusterID() == "":
		return errors.New("replication: Transport has no cluster id yet: call SetClusterID first")
	case c.Tick < time.Millisecond || c.Tick > time.Second || c.Tick%time.Millisecond != 0:
		return fmt.Errorf("replication: Tick %v must be a whole number of milliseconds in [1ms, 1s]", c.Tick)
	case c.HeartbeatTicks < 1 || c.ElectionTicks < 5 || c.ElectionTicks <= 2*c.HeartbeatTicks:
		return fmt.Errorf("replication: ElectionTicks %d must be at least 5 and more than twice HeartbeatTicks %d", c.ElectionTicks, c.HeartbeatTicks)
	case c.SnapshotEntries < 16 || c.LogTailEntries < 1:
		return fmt.Errorf("replication: SnapshotEntries %d must be at least 16, LogTailEntries %d at least 1", c.SnapshotEntries, c.LogTailEntries)
	case c.MaxUnappliedBytes < c.Transport.cfg.MaxFrameBytes:
		return fmt.Errorf("replication: MaxUnappliedBytes %d is below the transport's MaxFrameBytes %d", c.MaxUnappliedBytes, c.Transport.cfg.MaxFrameBytes)
	case c.StepWorkers < 1 || c.StepWorkers > 64:
		return fmt.Errorf("replication: StepWorkers %d is outside [1, 64]", c.StepWorkers)
	case c.ProposeTimeout < c.Tick:
		return fmt.Errorf("replication: ProposeTimeout %v is below Tick %v", c.ProposeTimeout, c.Tick)
	}
	return nil
}
