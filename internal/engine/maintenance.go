package engine

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// Maintenance runs retention and compaction on the nodes that store or lead partitions.
type Maintenance interface {
	Retain(ctx context.Context, topic TopicID) (Retained, error)
	Compact(ctx context.Context, topic TopicID) (Compacted, error)
	// Stores and Leads report whether this node stores or leads a partition.
	Stores(p Partition) bool
	Leads(p Partition) bool
	// Expire is Partition.Trim for retention, in a partition that this node leads. It leaves the records
	// that queues have copied.
	Expire(ctx context.Context, p Partition, to base.Offset) (storetype.TrimStats, error)
	// ReleaseSpace frees disk space that deleted data still occupies.
	ReleaseSpace(ctx context.Context, bytesMin int64)
	// AnyDiskFull reports whether the disk of any node is full. changed is closed when one may have become full.
	AnyDiskFull() (full bool, changed <-chan struct{})

	// PollErasure calls Host.PollErasure on every node.
	PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error)
	// CatchUp waits until the local replicas of partitions have applied all acknowledged writes, and until deleted topics
	// and former replicas have left the store. ReleaseLogs removes the applied entries from their Raft logs. No partitions
	// means all.
	CatchUp(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) error
	ReleaseLogs(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) error
}

// Retained and Compacted mirror the root package's result types.
type (
	Retained struct {
		Partitions     int
		RecordsRemoved int64
		BytesRemoved   int64
		Failed         int
	}
	Compacted struct {
		Partitions     int
		RecordsRemoved int64
		BytesRemoved   int64
		BytesRead      int64
		BytesWritten   int64
	}
)

func (r *Retained) Add(s Retained) {
	r.Partitions += s.Partitions
	r.RecordsRemoved += s.RecordsRemoved
	r.BytesRemoved += s.BytesRemoved
	r.Failed += s.Failed
}

func (r *Compacted) Add(s Compacted) {
	r.Partitions += s.Partitions
	r.RecordsRemoved += s.RecordsRemoved
	r.BytesRemoved += s.BytesRemoved
	r.BytesRead += s.BytesRead
	r.BytesWritten += s.BytesWritten
}
