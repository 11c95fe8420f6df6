package replication

import (
	"context"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine/calls"
)

// RecoverConfig configures [Recover].
type RecoverConfig struct {
	// Lost lists the permanently lost nodes.
	Lost []uint64
	// Others holds the Recovery.Report of each node in Recovery.OtherSurvivors. Execute requires all
	// of them.
	Others [][]byte
	// Execute performs the recovery. If it is false, Recover is a dry run.
	Execute bool
}

// Recovery reports what [Recover] found and did.
type Recovery struct {
	// Node is the ID of the node that owns the directory.
	Node uint64
	// Partitions lists the offline partitions that have a replica on this node.
	Partitions []RemainingPartition
	// LostPartitions lists the partitions with no surviving replica.
	LostPartitions []leat.TopicPartition
	// EmptiedPartitions lists the partitions that restart empty, because the surviving replica of
	// their shard predates them.
	EmptiedPartitions []leat.TopicPartition
	// SkippedPartitions lists the partitions that are left unchanged, because the cluster is running
	// and they have more than one surviving replica.
	SkippedPartitions []leat.TopicPartition
	// OtherSurvivors lists the other surviving nodes that recover together with this one; they must
	// also be stopped.
	OtherSurvivors []uint64
	// First is the node to open first afterwards. Until the Reports of all OtherSurvivors are
	// supplied, First is 0, and LostPartitions and EmptiedPartitions are empty.
	First uint64
	// Next lists the nodes on which to call Recover once this node is open again. The cluster is
	// running, and those nodes hold the last replicas of other partitions.
	Next []uint64
	// Report is the value to pass in RecoverConfig.Others on the OtherSurvivors. It is the output
	// of "leat cluster recover --json".
	Report []byte
	// Copy is the path of the hard-linked copy of the directory that Execute made before changing
	// it.
	Copy string
}

// RemainingPartition describes a partition's replica on a surviving node.
type RemainingPartition struct {
	leat.TopicPartition
	Records int64
	// Newest is the largest record timestamp, or zero if there are no records. Records acknowledged
	// after that time may be missing.
	Newest time.Time
}

// Recover recovers a cluster, or some of its partitions, from permanent quorum loss by forcing a
// reconfiguration onto the surviving nodes. Records held only by the lost nodes are lost, even if
// they were acknowledged, and those nodes get [leat.ErrNodeRemoved] from then on. Run it only on an
// operator's decision: a program cannot distinguish lost nodes from unreachable ones. See
// [the procedure].
//
// cfg is the Open config of a surviving node, which must not be open. Only its Dir, Encryption, Clock and Logger
// are used. Call Recover without Execute first to inspect the state.
//
// Recover fails if a lost node still responds, or if no shard on this node needs the lost nodes for
// its quorum. It returns a [*leat.ConfigError], a [*leat.DirectoryError], [leat.ErrLocked] or a descriptive error,
// and then leaves the directory unchanged.
//
// [the procedure]: https://github.com/leatlog/leat/blob/main/docs/how-to/disaster-recovery.md
func Recover(ctx context.Context, cfg leat.Config, what RecoverConfig) (Recovery, error) {
	if err := calls.ContextError(ctx); err != nil {
		return Recovery{}, err
	}
	if cfg.Dir == "" {
		return Recovery{}, &leat.ConfigError{Property: "Dir", Rule: "must name the directory of a stopped node"}
	}
	return detach.Detach(ctx, func() (Recovery, error) { return recoverNode(ctx, &cfg, what) }, nil)
}
