package engine

import (
	"context"
	"net"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// Members administers the cluster's nodes. A standalone engine returns ErrNoCluster.
type Members interface {
	View() (View, error)
	// CheckReady returns ErrNoQuorum unless a majority of the metadata voters responds, and ErrNotReady
	// until this node's replicas have caught up; nil if standalone.
	CheckReady(ctx context.Context) error
	SetDraining(ctx context.Context, node uint64, draining bool) error
	AwaitDrained(ctx context.Context, node uint64) error
	RemoveNode(ctx context.Context, node uint64) error
	SetDefaultReplicationFactor(ctx context.Context, factor int) error
	SetReplicationFactor(ctx context.Context, topic string, factor int) error
	// FinalizeUpgrade raises the metadata version to the latest of this build.
	FinalizeUpgrade(ctx context.Context) error
	// DialNode connects to a cluster node's Kafka listener at its advertised address. With login,
	// it authenticates as a node.
	DialNode(ctx context.Context, addr string, login bool) (net.Conn, error)
	// LeadersChanged returns a channel that is closed at the next leader change; nil if standalone.
	LeadersChanged() <-chan struct{}
	// RolesChanged returns a channel that is closed once a result of Maintenance.Stores or Leads may have changed; nil if
	// standalone. That takes no leader change, as when a partition is created in a running shard.
	RolesChanged() <-chan struct{}
}

// ClusterBatchBytesMax is the largest record batch that a cluster stores: a frame of the Raft
// transport, less room for headers.
const ClusterBatchBytesMax = 16<<20 - 4<<10

// View is one node's view of the cluster.
type View struct {
	Self      base.NodeID
	Image     *raftmeta.Image
	Usage     *raftmeta.Usage // nil if unknown
	Leader    func(base.ShardID) (node base.NodeID, term uint64)
	Transfers []Transfer
	// DrainWait returns why a draining node still has replicas, or "".
	DrainWait func(base.NodeID) string
	// RaftAddr returns the current address for a Raft name in Image or Transfers.
	RaftAddr  func(name string) string
	Alarm     string         // a fault of Self that needs an operator, or ""
	Replicas  []string       // alerts for the replicas that Self cannot start or remove
	FullDisks []string       // an alert for each node whose disk is full
	SlowDisks []string       // an alert for each node whose disk is slow
	CutLinks  []string       // an alert for each pair of running nodes that cannot reach each other
	SickNodes []string       // an alert for each node that has given up its work
	Split     []string       // an alert if Self may have formed a second cluster beside its own
	Listeners []string       // an alert for each node that some listener's clients cannot reach
	NoQuorum  bool           // Self has lost contact with the metadata quorum, so Image may be stale
	Offline   []base.ShardID // the shards that have had no leader for longer than an election takes
	Stopped   error          // why Self has permanently stopped replicating, or nil
}

// Transfer is a current or recent transfer of a Raft snapshot. It has the fields of
// multiraft.Transfer, which this package cannot import without depending on dragonboat.
type Transfer struct {
	Shard                 base.ShardID
	Incoming              bool
	Peer                  string
	Bytes, Resumed, Total int64
	Remaining             time.Duration
	Started, Updated      time.Time
	Running, Done         bool   // neither if it failed or was rejected
	Refused               string // why this node rejected it, or ""
}
