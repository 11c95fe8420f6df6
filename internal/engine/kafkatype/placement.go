package kafkatype

import "github.com/leatlog/leat/internal/base"

// NoNode is the node ID of an absent leader, controller or coordinator.
const NoNode int32 = -1

// Cluster is a node's view of the cluster's nodes.
type Cluster struct {
	// ID is the cluster ID, which never changes.
	ID string
	// Controller is the leader of the metadata shard, or NoNode.
	Controller int32
	// Nodes lists the live nodes in ID order.
	Nodes []Node
	// Down lists the fenced nodes.
	Down []Node
	// Unlisted holds the IDs of the nodes that are in neither list because they lack the listener
	// that the client uses.
	Unlisted []int32
}

// Node is a cluster node as clients see it: a Kafka broker.
type Node struct {
	ID int32
	// Host and Port are the node's client address. A node may leave its own Host empty, which
	// selects the address of the listener that the client connected to.
	Host string
	Port int32
	// Rack is the node's rack (broker.rack), or empty. Clients that set a rack are redirected to
	// followers in that rack.
	Rack string
}

// Node returns the live node with the given ID, or nil.
func (c *Cluster) Node(id int32) *Node {
	for i := range c.Nodes {
		if c.Nodes[i].ID == id {
			return &c.Nodes[i]
		}
	}
	return nil
}

// Placement describes the nodes that host a partition. The first of Replicas is the preferred
// leader.
type Placement struct {
	Leader   int32 // or NoNode
	Epoch    base.LeaderEpoch
	Replicas []int32
	InSync   []int32 // in-sync replicas (ISR)
	Offline  []int32 // replicas whose node is down
	// Shard identifies the set of partitions, possibly of several topics, that always have the same
	// Replicas and move together. It is 0 if the partition moves on its own.
	Shard uint64
}

// Location is this node's current view of a partition.
type Location struct {
	// Leader is the leader in Epoch, or NoNode if there is no leader.
	Leader int32
	Epoch  base.LeaderEpoch
	// Replica is the local replica, or nil if there is none or it is not yet readable.
	Replica Replica
	// InSync returns the other nodes that can serve a Fetch, to which the leader can redirect
	// clients in another rack. It is nil if there are no others.
	InSync func() []int32
}

// Resting is the state of an unopened partition that this node leads. The state does not change
// while the partition is unopened.
type Resting struct {
	Epoch                   base.LeaderEpoch // as Location.Epoch
	LogStart, HighWatermark base.Offset
	StartEpoch              base.LeaderEpoch // as Replica.EpochAt(LogStart)
	Bytes                   int64
}

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// PartitionResult is the outcome for one partition of a request.
type PartitionResult struct {
	TopicPartition
	Err error
}

// LogDir describes a node's data directory.
type LogDir struct {
	Path string
	// TotalBytes and UsableBytes are the volume's size and free space, or -1 if unknown (KIP-827).
	TotalBytes, UsableBytes int64
	// Err is set after a disk failure.
	Err error
}

// ReplicaSize is the size of a local replica.
type ReplicaSize struct {
	Partition int32
	Bytes     int64
	// Lag is the number of records by which the replica trails the leader. It is 0 on the leader.
	Lag int64
}

// ProducerState is the state of an idempotent producer in a partition.
type ProducerState struct {
	ID            int64
	Epoch         int16
	LastSequence  int32 // -1 if the producer has sent no batch in this epoch
	LastTimestamp int64 // arrival time of the last batch, in milliseconds
	// CoordinatorEpoch is the epoch of the producer's last transaction marker, and TransactionStart
	// the first offset of its open transaction. Each is -1 if absent.
	CoordinatorEpoch int32
	TransactionStart base.Offset
}

// ElectionType is the type of a leader election.
type ElectionType int8

const (
	// PreferredElection makes the first replica the leader.
	PreferredElection ElectionType = 0
	// UncleanElection makes any replica the leader of a leaderless partition, even if it lacks
	// records. Quorum-based replication does not support it.
	UncleanElection ElectionType = 1
)

// Reassignment is a request to change a partition's replicas.
type Reassignment struct {
	TopicPartition
	// Replicas is the target replica list, or nil to cancel a reassignment in progress.
	Replicas []int32
}

// ReassignOptions applies to all reassignments of a request.
type ReassignOptions struct {
	// FixedReplicationFactor rejects a reassignment that changes the number of replicas (KIP-860).
	FixedReplicationFactor bool
}

// OngoingReassignment is a reassignment in progress.
type OngoingReassignment struct {
	TopicPartition
	// Replicas lists the current replicas, including those being added. Adding and Removing are the
	// pending changes.
	Replicas, Adding, Removing []int32
}
