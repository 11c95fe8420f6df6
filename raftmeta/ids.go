package raftmeta

import (
	"bytes"
	"encoding/base64"
	"math"

	"github.com/leatlog/leat/internal/base"
)

// Aliases for the ID types of package base. The types are distinct so that they cannot be confused.
type (
	NodeID      = base.NodeID
	ShardID     = base.ShardID
	ReplicaID   = base.ReplicaID
	PartitionID = base.PartitionID
	RaftIndex   = base.RaftIndex
)

const (
	// NodeIDMax is the highest node ID. The Kafka protocol represents node IDs as int32.
	NodeIDMax NodeID = math.MaxInt32

	// MetadataShard is the Raft group that holds the metadata itself.
	MetadataShard ShardID = 1

	// FirstShard is the ID of the first data shard. The IDs between MetadataShard and FirstShard
	// are reserved.
	FirstShard ShardID = 16

	// FirstPartition is the ID of the first partition.
	FirstPartition PartitionID = 1
)

// TopicID is a topic's 16-byte ID in the Kafka protocol (KIP-516). A topic that is deleted and
// recreated under the same name gets a new ID.
type TopicID [16]byte

// String returns the ID in the format of Kafka's tools: 22 characters of base64.
func (id TopicID) String() string { return base64.RawURLEncoding.EncodeToString(id[:]) }

func (id TopicID) compare(other TopicID) int { return bytes.Compare(id[:], other[:]) }

// Incarnation is a random ID that is generated each time a node starts. It distinguishes successive
// runs of a node.
type Incarnation [16]byte

// String returns the incarnation as 22 characters of base64.
func (i Incarnation) String() string { return base64.RawURLEncoding.EncodeToString(i[:]) }

// Directory is a random ID that is generated when a data directory is first used, and is stored in
// it (Kafka's directory.id). A node that returns with a different Directory has lost its data.
type Directory [16]byte

// String returns the directory ID as 22 characters of base64.
func (d Directory) String() string { return base64.RawURLEncoding.EncodeToString(d[:]) }
