// Package keys encodes the keys of a store's Pebble database. The documentation of package store
// shows their layout. Numbers are big-endian, so that keys sort numerically.
package keys

import (
	"encoding/binary"
	"math"

	"github.com/leatlog/leat/internal/base"
)

// Key kinds. The kind is the first byte of a key.
const (
	// KindPadding keys are only ever deleted; see package purge.
	KindPadding byte = 0x00

	KindMeta         byte = 0x01
	KindState        byte = 0x02
	KindProducers    byte = 0x03
	KindRaftMeta     byte = 0x04
	KindRaftEntry    byte = 0x05
	KindShard        byte = 0x06
	KindData         byte = 0x07
	KindMember       byte = 0x08
	KindIndex        byte = 0x09
	KindShardSetting byte = 0x0a
	KindDeferred     byte = 0x0b
	// KindValue keys list the batches in each value log file.
	KindValue byte = 0x0c
	// KindMetaCopy keys hold a second copy of the settings, which are small and without which the
	// directory is unusable. The two kinds are in separate sstables.
	KindMetaCopy byte = 0x0d
	KindAborted  byte = 0x0e
	// KindRows keys hold a partition's rows and their state.
	KindRows byte = 0x0f
	// KindShare keys hold the state of share groups in a partition.
	KindShare byte = 0x10

	// Kinds is above every kind.
	Kinds = 0x11
)

// Key lengths.
const (
	PartitionLen = 1 + 8         // kind, partition
	EntryLen     = 1 + 8 + 8     // kind, partition, position or offset
	ValueLen     = 1 + 8 + 8 + 8 // kind, file, partition, position
)

// Meta returns the key of a node setting.
func Meta(name string) []byte {
	return append([]byte{KindMeta}, name...)
}

// Partition returns a partition's key, or key prefix, of the given kind.
func Partition(kind byte, p base.PartitionID) []byte {
	k := make([]byte, PartitionLen)
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], uint64(p))
	return k
}

// Tombstones returns the key of the offset from which compaction has removed no tombstone.
// Every version deletes it with the partition's producer snapshot.
func Tombstones(p base.PartitionID) []byte { return append(Partition(KindProducers, p), 1) }

// Revisit returns the key of the time at which a partition needs its next compaction. It is deleted like
// Tombstones.
func Revisit(p base.PartitionID) []byte { return append(Partition(KindProducers, p), 2) }

// Tiered returns the key of the offset below which a replica's batches are in remote storage. It is deleted like
// Tombstones.
func Tiered(p base.PartitionID) []byte { return append(Partition(KindProducers, p), 3) }

// StateCopy returns the key of a copy of the partition's state as of its last trim or compaction. It is deleted like
// Tombstones, and only a salvage reads it.
func StateCopy(p base.PartitionID) []byte { return append(Partition(KindProducers, p), 4) }

// DeletedMarkers returns the key of the offsets before the log start offset that had only transaction markers. It is
// deleted like Tombstones.
func DeletedMarkers(p base.PartitionID) []byte { return append(Partition(KindProducers, p), 5) }

// PutEntry writes the key that Entry returns into k.
func PutEntry(k []byte, kind byte, p base.PartitionID, o base.Offset) {
	_ = k[EntryLen-1]
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], uint64(p))
	binary.BigEndian.PutUint64(k[9:], uint64(o))
}

// Entry returns the key of a partition's entry at an offset or position.
func Entry(kind byte, p base.PartitionID, o base.Offset) []byte {
	k := make([]byte, EntryLen)
	PutEntry(k, kind, p, o)
	return k
}

// EntryOffset returns the last eight bytes of an entry key.
func EntryOffset(k []byte) base.Offset {
	return base.Offset(binary.BigEndian.Uint64(k[EntryLen-8:]))
}

// PartitionEnd returns the exclusive upper bound of a partition's keys of one kind.
func PartitionEnd(kind byte, p base.PartitionID) []byte {
	if p+1 == 0 {
		return []byte{kind + 1}
	}
	return Partition(kind, p+1)
}

// Value returns the key that records a partition's batch in a file. The batch may have been
// removed since.
func Value(file uint64, p base.PartitionID, position base.Offset) []byte {
	k := make([]byte, ValueLen)
	PutValue(k, file, p, position)
	return k
}

// PutValue writes the key that Value returns into k.
func PutValue(k []byte, file uint64, p base.PartitionID, position base.Offset) {
	_ = k[ValueLen-1]
	k[0] = KindValue
	binary.BigEndian.PutUint64(k[1:], file)
	binary.BigEndian.PutUint64(k[9:], uint64(p))
	binary.BigEndian.PutUint64(k[17:], uint64(position))
}

// ValueBounds returns the bounds of a file's keys.
func ValueBounds(file uint64) (from, to []byte) {
	return Value(file, 0, 0), append(Value(file, math.MaxUint64, -1), 0)
}

// Share returns the prefix of a share group's keys in a partition. The group has at most 65,535 bytes.
func Share(p base.PartitionID, group string) []byte {
	return append(binary.BigEndian.AppendUint16(Partition(KindShare, p), uint16(len(group))), group...)
}

// ShareGroup returns the group in a key that begins with the result of Share.
func ShareGroup(k []byte) (group string, ok bool) {
	const start = PartitionLen + 2
	if len(k) < start {
		return "", false
	}
	end := start + int(binary.BigEndian.Uint16(k[PartitionLen:]))
	if len(k) < end {
		return "", false
	}
	return string(k[start:end]), true
}

// No share group has the empty name. A replicated partition uses its prefix for these keys.
const (
	shareOwner = 1
	sharePart  = 2
)

// ShareOwner returns the key that lists the holds of a producer's open transaction.
func ShareOwner(p base.PartitionID, producer int64) []byte {
	return binary.BigEndian.AppendUint64(append(Share(p, ""), shareOwner), uint64(producer))
}

// SharePart returns the key of a part of a step that is not complete yet.
func SharePart(p base.PartitionID, group string, number uint32) []byte {
	k := append(append(Share(p, ""), sharePart), Share(p, group)[PartitionLen:]...)
	return binary.BigEndian.AppendUint32(k, number)
}

// ShareGroupsBounds returns the bounds of the keys of all share groups in a partition.
func ShareGroupsBounds(p base.PartitionID) (from, to []byte) {
	return binary.BigEndian.AppendUint16(Partition(KindShare, p), 1), PartitionEnd(KindShare, p)
}

// EntryPartition returns the partition of an entry key.
func EntryPartition(k []byte) base.PartitionID {
	return base.PartitionID(binary.BigEndian.Uint64(k[1:]))
}
