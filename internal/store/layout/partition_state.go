package layout

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

// PartitionState holds what cannot be derived from a partition's index entries: the log start
// offset, and the totals at the time its prefix was removed. These lower bounds apply when no index
// entry remains.
type PartitionState struct {
	LogStart       base.Offset
	Next           base.Offset // lower offsets are never reassigned
	MaxTimestamp   int64
	BytesTotal     uint64 // bytes appended, plus batch growth from compaction
	RecordsTotal   uint64
	BytesRemoved   uint64 // removed by retention, DeleteRecords and compaction
	RecordsRemoved uint64
	CompactedTo    base.Offset // the cleaner has seen every record below this offset

	// LastRecord is the offset of the last committed record, or -1. It is valid only if TracksLast is
	// set, and the state is then stored whenever it changes.
	LastRecord base.Offset
	TracksLast bool

	// Epoch is the highest leader epoch of any batch. This and the following fields are stored only
	// for replicated partitions.
	Epoch      base.LeaderEpoch
	Shard      base.ShardID // 0: not replicated
	AppendedAt int64        // highest time of an accepted command, ms
}

// StoredBytes returns the total size of the stored batches.
func (s *PartitionState) StoredBytes() int64 { return int64(s.BytesTotal - s.BytesRemoved) }

// RecordRewrite records that compaction has removed bytes and records from a batch. bytes is negative if
// the batch grew, because its timestamp deltas became relative to the delete horizon.
func (s *PartitionState) RecordRewrite(bytes, records int64) {
	if bytes < 0 {
		// One more byte counts as appended and removed, so that AsAppended notices the change.
		s.BytesTotal += uint64(1 - bytes)
		bytes = 1
	}
	s.BytesRemoved += uint64(bytes)
	s.RecordsRemoved += uint64(records)
}

// AsAppended reports whether compaction has left the stored batches unchanged, given the index entry
// of the first. The difference of two entries' totals is then the size of the batches between them.
//
// The totals reveal a compaction that is incomplete. CompactedTo reveals one in which an earlier
// version only grew batches.
func (s *PartitionState) AsAppended(first *IndexEntry) bool {
	return s.CompactedTo <= s.LogStart &&
		s.BytesRemoved == first.BytesTotal-uint64(first.Size) && s.RecordsRemoved == first.RecordsTotal-uint64(first.Records)
}

const (
	stateVersion           = 1
	stateVersionReplicated = 2
	// stateTracksLast is added to either version if the state ends with LastRecord.
	stateTracksLast = 2
)

var errPartitionState = errors.New("partition state cannot be decoded")

// Encode returns the stored form of s.
func (s *PartitionState) Encode() []byte {
	b := make([]byte, 0, 1+12*binary.MaxVarintLen64)
	if s.Shard == 0 {
		b = append(b, stateVersion)
	} else {
		b = append(b, stateVersionReplicated)
	}
	b = binary.AppendUvarint(b, uint64(s.LogStart))
	b = binary.AppendUvarint(b, uint64(s.Next))
	b = binary.AppendVarint(b, s.MaxTimestamp)
	b = binary.AppendUvarint(b, s.BytesTotal)
	b = binary.AppendUvarint(b, s.RecordsTotal)
	b = binary.AppendUvarint(b, s.BytesRemoved)
	b = binary.AppendUvarint(b, s.RecordsRemoved)
	b = binary.AppendUvarint(b, uint64(s.CompactedTo))
	if s.Shard != 0 {
		b = binary.AppendUvarint(b, uint64(s.Shard))
		b = binary.AppendUvarint(b, uint64(s.Epoch+1))
		b = binary.AppendVarint(b, s.AppendedAt)
	}
	if s.TracksLast {
		b[0] += stateTracksLast
		b = binary.AppendUvarint(b, uint64(s.LastRecord+1))
	}
	return b
}

// Decode decodes b into s.
func (s *PartitionState) Decode(b []byte) error {
	if len(b) == 0 || b[0] < stateVersion || b[0] > stateVersionReplicated+stateTracksLast {
		return errPartitionState
	}
	version := b[0]
	s.TracksLast, s.LastRecord = version > stateVersionReplicated, 0
	if s.TracksLast {
		version -= stateTracksLast
	}
	d := binfmt.NewDecoder(b[1:])
	s.LogStart = d.Offset()
	s.Next = d.Offset()
	s.MaxTimestamp = d.Varint()
	s.BytesTotal = d.UvarintUpTo(math.MaxInt64)
	s.RecordsTotal = d.UvarintUpTo(math.MaxInt64)
	s.BytesRemoved = d.UvarintUpTo(math.MaxInt64)
	s.RecordsRemoved = d.UvarintUpTo(math.MaxInt64)
	s.CompactedTo = d.Offset()
	s.Epoch, s.Shard, s.AppendedAt = 0, 0, 0
	if version == stateVersionReplicated {
		s.Shard = base.ShardID(d.Uvarint())
		s.Epoch = base.LeaderEpoch(int64(d.UvarintUpTo(1<<31)) - 1)
		s.AppendedAt = d.Varint()
		d.Require(s.Shard != 0)
	}
	if s.TracksLast {
		s.LastRecord = d.Offset() - 1
	}
	if !d.Done() {
		return errPartitionState
	}
	return nil
}
