package engine

import (
	"context"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// SchedulesTopic is the table of package schedule.
const SchedulesTopic = access.SchedulesTopic

// Queues reaches the share partitions, wherever their leaders are. See package share.
type Queues interface {
	WorkerQueues
	// EnableQueues must succeed before anything about a share group is stored. It returns
	// ErrNoQueues unless every node supports them, and is cheap after its first success.
	EnableQueues(ctx context.Context) error
	// ShareGroups returns the groups that have state in a partition, according to its leader. It
	// returns none before EnableQueues has succeeded.
	ShareGroups(ctx context.Context, p Partition) ([]storetype.ShareGroup, error)
	// Workers returns the sum of Host.Workers over the nodes that are not fenced. With an error, some nodes are missing.
	Workers(ctx context.Context, group string) (int, error)
	// DropJob calls Host.DropJob on those nodes.
	DropJob(ctx context.Context, group string, job queueapi.JobID) error
	// ExportShares serves a backup's request to this node. A snapshot reflects every write that was
	// acknowledged before the call. Once queues are enabled, it fails unless this node leads all partitions
	// of req.Pin.
	ExportShares(ctx context.Context, req sharetype.ExportRequest) (sharetype.ExportResponse, error)
}

// WorkerQueues is the part of Queues that a worker needs.
type WorkerQueues interface {
	// Share returns a handle to a group's state in a partition, which need not exist. The handle
	// follows leader changes, and needs no closing. It repeats a request whose response was lost, so an
	// acknowledgement that fails with queue.ErrNotAcquired may have been applied. The exception is an
	// Exchange with Request.Direct, which is tried once, and only on this node.
	Share(p Partition, group string) (sharetype.Leader, error)
	// NewWorkerID returns the member id for a worker, by which a cluster finds the locks of a dead node.
	NewWorkerID() string
	// Sickness reports whether this node is sick, and if so, whether its disk hangs. changed is closed when sick may
	// have changed.
	Sickness() (sick, hung bool, changed <-chan struct{})
}

// Acks are the records of one member and share partition that a transaction accepts.
type Acks struct {
	In     Partition
	Group  string
	Member queue.Member
	// List ascends by offset, and has only the type queue.Accept.
	List []queue.Ack
}
