package db

import (
	"io"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/store/tuning"
)

// FS is the file system of a DB.
type FS = vfs.FS

// Disk returns the OS file system.
func Disk() FS { return vfs.Default }

// NewMemFS returns an empty in-memory file system.
func NewMemFS() FS { return vfs.NewMem() }

// Options configure a DB and the store that owns it. Zero values select the defaults.
type Options struct {
	// Dir is the data directory. It is created if missing.
	Dir string
	// FS is the file system; nil means the OS file system.
	FS FS
	// Lock is the directory's lock, if the caller already holds it. The DB releases it, also if Open fails.
	Lock io.Closer
	// Clock is used to expire producer IDs; nil means the system clock.
	Clock base.Clock
	// Guard confirms the time at which they expire. If it is nil, Clock is trusted.
	Guard *clockguard.Guard
	// Logger receives diagnostics; nil disables them.
	Logger *slog.Logger
	// Memory scales the defaults of the three sizes below, and the store's other buffers.
	Memory memory.Budget
	// CacheBytes is the size of the block cache, which also uses what two memtables leave of their size.
	// Default 32 MiB. If it is set, ReleaseIdle spares that cache.
	CacheBytes int64
	// MemTableBytes is the size of one memtable, of which up to four exist under
	// load. Default 16 MiB.
	MemTableBytes int64
	// TailCacheBytes bounds the tail cache of recent batches. Default 32 MiB.
	TailCacheBytes int64
	// ProducerIDExpiration is how long the state of an idle producer is kept
	// (producer.id.expiration.ms). Default one day. Replicated partitions always use one day; see
	// producers.ReplicatedExpiration.
	ProducerIDExpiration time.Duration
	// ApartBytes lets tests exercise the value log: every batch of at least this size goes there,
	// and its files and remote segments are small. With the default of 0, MinValueLogBytes and minValueLogCommit
	// decide.
	ApartBytes int
	// DelaySync lets tests model a slow disk. If set, SaveLog and ProbeSync call it before an fsync, without
	// locks. A delay in FS would stop the clock of a synctest bubble, because Pebble holds mutexes during some fsyncs.
	DelaySync func()
	// HoldCompactions lets tests keep sstables in L0. Pebble starts no compaction while it returns true. Call Flush
	// once it returns false.
	HoldCompactions func() bool
	// Shrink lets tests model a large store.
	Shrink tuning.Shrink
	// GuardSpace makes the store reserve disk space and reject writes before its volume is full; see
	// package volume. On a small volume it lowers MemTableBytes.
	GuardSpace bool
	// ReadOnly means that FS keeps writes in memory and discards them. It disables compactions and the flush of Close.
	ReadOnly bool
	// Salvage makes Open replace the damaged files; see package salvage. Otherwise it fails, or runs on with them.
	Salvage bool
	// Clustered means that other nodes have the data. The store then stops at any damage but an unreadable batch.
	Clustered bool
	// Segments serves the batches that are in remote storage. If it is nil, reading them fails.
	Segments Segments
	// OnDamage is called when new corruption is recorded; see Damages. The restrictions on OnFail
	// apply.
	OnDamage func()
	// OnHoldsEnded is called after an Apply has ended holds of a share partition. It must not block or
	// call the store.
	OnHoldsEnded func(id base.PartitionID, group string)
	// OnFail is called once, when the store stops accepting writes. It must not block or call the
	// store, because the caller may hold Pebble's locks.
	OnFail func(error)

	salvaging bool // the directory is a copy with stand-ins, of which Open must read no key
	exposed   bool // other users can enter the directory, or the one to which a salvage moves the files
	// FragmentedReferences is tuning.BlobOptions.FragmentedReferences.
	FragmentedReferences int64
}

// DefaultProducerIDExpiration is the default of Options.ProducerIDExpiration.
const DefaultProducerIDExpiration = 24 * time.Hour

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.CacheBytes == 0 {
		o.CacheBytes = int64(o.Memory.Scale(32<<20)) + o.Memory.Surplus()
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = o.Shrink.TableSize(int64(o.Memory.Scale(16 << 20)))
	}
	if o.TailCacheBytes == 0 {
		o.TailCacheBytes = int64(o.Memory.Scale(32 << 20))
	}
	if o.ProducerIDExpiration == 0 {
		o.ProducerIDExpiration = DefaultProducerIDExpiration
	}
	return o
}
