package engine

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Partition is a node's handle to a local or remote partition.
type Partition interface {
	// ID returns the partition's id in the store.
	ID() base.PartitionID
	// Local returns the replica in this node's store, or ErrNoReplica.
	Local() (LocalReplica, error)
	LogStart() base.Offset
	HighWatermark() base.Offset
	// Bounds asks the nearest replica, LeaderBounds the leader.
	Bounds(ctx context.Context) (low, end base.Offset, err error)
	LeaderBounds(ctx context.Context) (low, end base.Offset, err error)
	// StableEnd returns the leader's last stable offset, the limit of read_committed reads.
	StableEnd(ctx context.Context) (base.Offset, error)
	// CountRecords is store.Partition.CountRecords on a replica that has reached to.
	CountRecords(ctx context.Context, from, to base.Offset, committed bool) (int64, error)
	OffsetForTime(ctx context.Context, ms int64) (base.Offset, time.Time, error)
	Trim(ctx context.Context, to base.Offset) (storetype.TrimStats, error)
	// Reader returns a Reader for a Consumer. committed selects read_committed.
	Reader(wake chan<- struct{}, maxBytes int, committed bool) (Reader, error)
	Info(ctx context.Context) (Info, error)
	// Row returns the latest row for a key, if the partition belongs to a table.
	Row(ctx context.Context, key []byte) (r storetype.Row, ok bool, err error)
	// StaleRow is Row with the guarantees of leat.Table.AllowStale.
	StaleRow(ctx context.Context, key []byte) (r storetype.Row, ok bool, err error)
	// Opened returns the local replica if it is already open, else nil.
	Opened() LocalReplica
}

// LocalReplica is the part of a *store.Partition that features read. Package local converts it back.
type LocalReplica interface {
	storetype.Handle
	Read(f *storetype.Fetch, from base.Offset, maxBytes int) error
	CompactedTo() base.Offset
	TombstonesFrom() base.Offset
}

// Reader reads one partition for a Consumer. No method waits for another node.
type Reader interface {
	AtEnd(at base.Offset) bool
	Read(f *storetype.Fetch, from base.Offset, maxBytes int) error
	HighWatermark() base.Offset
	LogStart() base.Offset
	// Unstable returns the first offset of the oldest open transaction that blocks this reader: any
	// for read_committed, and otherwise an Update. Read returns nothing from there on.
	Unstable() (first base.Offset, open bool)
	NextBatch(after base.Offset) (base.Offset, error)
	// TombstonesFrom returns an offset from which compaction has removed no tombstone in the
	// replica being read, or the maximum offset if unknown.
	TombstonesFrom() base.Offset
	// CompactedTo returns an offset below which compaction had seen every record of that replica at the last
	// Read, or 0 if unknown.
	CompactedTo() base.Offset
	Close()
}

// Info is a point-in-time description of a partition.
type Info struct {
	Number                  int32
	LogStart, HighWatermark base.Offset
	Records, Bytes          int64
	MaxTimestamp            int64 // -1 for none
	Leader                  uint64
	Replicas                []uint64
}

// MaxDecompressedBytes bounds the decompressed size of one batch.
const MaxDecompressedBytes = 1 << 30
