package keys

import (
	"encoding/binary"

	"github.com/leatlog/leat/internal/base"
)

// Suffixes of KindRaftMeta keys.
const (
	RaftBootstrap byte = 1
	RaftState     byte = 2
	RaftSnapshot  byte = 3
	RaftStart     byte = 4
	RaftVotes     byte = 5
	RaftCorrupt   byte = 6
)

// Key lengths.
const (
	ReplicaLen   = 1 + 8 + 8         // kind, shard, replica
	RaftEntryLen = ReplicaLen + 8    // plus index
	ShardLen     = 1 + 8             // kind, shard
	MemberLen    = 1 + 8 + 8         // kind, shard, partition
	DeferredLen  = 1 + 8 + 8 + 8 + 1 // kind, shard, position, partition, removal kind
)

// Replica returns the prefix of a replica's keys of the given kind.
func Replica(kind byte, shard base.ShardID, replica base.ReplicaID) []byte {
	k := make([]byte, ReplicaLen, RaftEntryLen)
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], uint64(shard))
	binary.BigEndian.PutUint64(k[9:], uint64(replica))
	return k
}

// RaftMeta returns a replica's Raft metadata key with the suffix what.
func RaftMeta(shard base.ShardID, replica base.ReplicaID, what byte) []byte {
	return append(Replica(KindRaftMeta, shard, replica), what)
}

// PutRaftEntry writes the key that RaftEntry returns into k.
func PutRaftEntry(k []byte, shard base.ShardID, replica base.ReplicaID, index base.RaftIndex) {
	_ = k[RaftEntryLen-1]
	k[0] = KindRaftEntry
	binary.BigEndian.PutUint64(k[1:], uint64(shard))
	binary.BigEndian.PutUint64(k[9:], uint64(replica))
	binary.BigEndian.PutUint64(k[17:], uint64(index))
}

// RaftEntry returns the key of a Raft log entry.
func RaftEntry(shard base.ShardID, replica base.ReplicaID, index base.RaftIndex) []byte {
	k := make([]byte, RaftEntryLen)
	PutRaftEntry(k, shard, replica, index)
	return k
}

// RaftEntryIndex returns the index of a key of KindRaftEntry.
func RaftEntryIndex(k []byte) base.RaftIndex {
	return base.RaftIndex(binary.BigEndian.Uint64(k[RaftEntryLen-8:]))
}

// RaftEntryEnd returns the exclusive upper bound of a replica's entries.
func RaftEntryEnd(shard base.ShardID, replica base.ReplicaID) []byte {
	return append(Replica(KindRaftEntry, shard, replica), 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff)
}

// Shard returns a shard's key, or key prefix, of the given kind.
func Shard(kind byte, shard base.ShardID) []byte {
	k := make([]byte, ShardLen)
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], uint64(shard))
	return k
}

// ShardEnd returns the exclusive upper bound of a shard's keys of the given kind.
func ShardEnd(kind byte, shard base.ShardID) []byte {
	if shard+1 == 0 {
		return []byte{kind + 1}
	}
	return Shard(kind, shard+1)
}

// Member returns the key that records that a partition belongs to a shard.
func Member(shard base.ShardID, p base.PartitionID) []byte {
	return binary.BigEndian.AppendUint64(Shard(KindMember, shard), uint64(p))
}

// ShardSetting returns the key of a shard setting.
func ShardSetting(shard base.ShardID, name string) []byte {
	return append(Shard(KindShardSetting, shard), name...)
}

// Position returns the data key of a batch in a replicated partition. position is the Raft index
// of the entry that carried the batch.
func Position(p base.PartitionID, position base.RaftIndex) []byte {
	return Entry(KindData, p, base.Offset(position))
}

// Kinds of deferred removal. A deferred removal runs once the Raft log has no entries at or below
// its position.
const (
	DeferredOne byte = 1 // the partition's data at the position
	DeferredAll byte = 2 // the partition's data up to and including the position
)

// ParseDeferred is the inverse of Deferred, for a key of DeferredLen bytes.
func ParseDeferred(k []byte) (position base.RaftIndex, p base.PartitionID, what byte) {
	return base.RaftIndex(binary.BigEndian.Uint64(k[9:])), base.PartitionID(binary.BigEndian.Uint64(k[17:])), k[25]
}

// Deferred returns the key of a deferred removal. The value is the approximate size of the data,
// as a varint.
func Deferred(id base.ShardID, position base.RaftIndex, p base.PartitionID, what byte) []byte {
	k := make([]byte, DeferredLen)
	k[0] = KindDeferred
	binary.BigEndian.PutUint64(k[1:], uint64(id))
	binary.BigEndian.PutUint64(k[9:], uint64(position))
	binary.BigEndian.PutUint64(k[17:], uint64(p))
	k[25] = what
	return k
}

// DeferredEnd returns the exclusive upper bound of the deferred removals at or below index.
func DeferredEnd(id base.ShardID, index base.RaftIndex) []byte {
	if index+1 == 0 {
		return ShardEnd(KindDeferred, id)
	}
	return binary.BigEndian.AppendUint64(Shard(KindDeferred, id), uint64(index+1))
}
