package base

import "cmp"

// Offset is the Kafka offset of a record in a partition, starting at 0. A partition's offsets only
// increase and are never reused. An Offset is not a Raft index.
type Offset int64

// LeaderEpoch increases with each leader change of a partition (Kafka's partitionLeaderEpoch). -1
// means unknown.
type LeaderEpoch int32

// RaftIndex is the position of an entry in a shard's Raft log. It is not an Offset.
type RaftIndex uint64

// PartitionID permanently identifies a partition within a node. IDs are never reused, so a topic
// that is deleted and recreated under the same name shares no keys with its predecessor. It is not
// the partition's number within its topic.
type PartitionID uint64

// NoOffset means no offset. It is the offset reported for a record produced with acks=0.
const NoOffset Offset = -1

// NodeID identifies a node of a cluster. IDs start at 1, and 0 means none. It is Kafka's broker ID,
// an int32 on the wire, so cluster configuration rejects larger values.
type NodeID uint64

// ShardID identifies a shard (a Raft group). 0 means none.
type ShardID uint64

// ReplicaID identifies a replica within its shard. IDs start at 1, and 0 means none. IDs are never
// reused: a replica that was removed or lost its disk returns with a new ID.
type ReplicaID uint64

// TopicPartition identifies a partition by topic name and number.
type TopicPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

// Compare orders partitions by topic name, then by number.
func (p TopicPartition) Compare(o TopicPartition) int {
	return cmp.Or(cmp.Compare(p.Topic, o.Topic), cmp.Compare(p.Partition, o.Partition))
}
