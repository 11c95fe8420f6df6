package store

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
)

// partitionState holds what cannot be derived from a partition's index entries: the log start
// offset, and the totals at the time its prefix was removed. These lower bounds apply when no index
// entry remains.
type partitionState struct {
	logStart       base.Offset
	next           base.Offset // lower offsets are never reassigned
	maxTimestamp   int64
	bytesTotal     uint64 // bytes appended, plus batch growth from compaction
	recordsTotal   uint64
	bytesRemoved   uint64 // removed by retention, DeleteRecords and compaction
	recordsRemoved uint64
	compactedTo    base.Offset // the cleaner has seen every record below this offset

	// lastRecord is the offset of the last committed record, or -1. It is valid only if tracksLast is
	// set, and the state is then stored whenever it changes; see last_record.go.
	lastRecord base.Offset
	tracksLast bool

	// epoch is the highest leader epoch of any batch. This and the following fields are stored only
	// for replicated partitions.
	epoch      base.LeaderEpoch
	shard      base.ShardID // 0: not replicated
	appendedAt int64        // highest time of an accepted command, ms
}

// stored returns the total size of the stored batches.
func (s *partitionState) stored() int64 { return int64(s.bytesTotal - s.bytesRemoved) }

// rewritten records that compaction has removed bytes and records from a batch. bytes is negative if
// the batch grew, because its timestamp deltas became relative to the delete horizon.
func (s *partitionState) rewritten(bytes, records int64) {
	if bytes < 0 {
		// One more byte counts as appended and removed, so that asAppended notices the change.
		s.bytesTotal += uint64(1 - bytes)
		bytes = 1
	}
	s.bytesRemoved += uint64(bytes)
	s.recordsRemoved += uint64(records)
}

// asAppended reports whether compaction has left the stored batches unchanged, given the index entry
// of the first. The difference of two entries' totals is then the size of the batches between them.
//
// The totals reveal a compaction that is incomplete. compactedTo reveals one in which an earlier
// version only grew batches.
func (s *partitionState) asAppended(first *indexEntry) bool {
	return s.compactedTo <= s.logStart &&
		s.bytesRemoved == first.bytesTotal-uint64(first.size) && s.recordsRemoved == first.recordsTotal-uint64(first.records)
}

const (
	stateVersion           = 1
	stateVersionReplicated = 2
	// stateTracksLast is added to either version if the state ends with lastRecord.
	stateTracksLast = 2
)

var errPartitionState = errors.New("partition state cannot be decoded")

func (s *partitionState) encode() []byte {
	b := make([]byte, 0, 1+12*binary.MaxVarintLen64)
	if s.shard == 0 {
		b = append(b, stateVersion)
	} else {
		b = append(b, stateVersionReplicated)
	}
	b = binary.AppendUvarint(b, uint64(s.logStart))
	b = binary.AppendUvarint(b, uint64(s.next))
	b = binary.AppendVarint(b, s.maxTimestamp)
	b = binary.AppendUvarint(b, s.bytesTotal)
	b = binary.AppendUvarint(b, s.recordsTotal)
	b = binary.AppendUvarint(b, s.bytesRemoved)
	b = binary.AppendUvarint(b, s.recordsRemoved)
	b = binary.AppendUvarint(b, uint64(s.compactedTo))
	if s.shard != 0 {
		b = binary.AppendUvarint(b, uint64(s.shard))
		b = binary.AppendUvarint(b, uint64(s.epoch+1))
		b = binary.AppendVarint(b, s.appendedAt)
	}
	if s.tracksLast {
		b[0] += stateTracksLast
		b = binary.AppendUvarint(b, uint64(s.lastRecord+1))
	}
	return b
}

func (s *partitionState) decode(b []byte) error {
	if len(b) == 0 || b[0] < stateVersion || b[0] > stateVersionReplicated+stateTracksLast {
		return errPartitionState
	}
	version := b[0]
	if s.tracksLast, s.lastRecord = version > stateVersionReplicated, 0; s.tracksLast {
		version -= stateTracksLast
	}
	d := binfmt.NewDecoder(b[1:])
	s.logStart = d.Offset()
	s.next = d.Offset()
	s.maxTimestamp = d.Varint()
	s.bytesTotal = d.UvarintUpTo(math.MaxInt64)
	s.recordsTotal = d.UvarintUpTo(math.MaxInt64)
	s.bytesRemoved = d.UvarintUpTo(math.MaxInt64)
	s.recordsRemoved = d.UvarintUpTo(math.MaxInt64)
	s.compactedTo = d.Offset()
	s.epoch, s.shard, s.appendedAt = 0, 0, 0
	if version == stateVersionReplicated {
		s.shard = base.ShardID(d.Uvarint())
		s.epoch = base.LeaderEpoch(int64(d.UvarintUpTo(1<<31)) - 1)
		s.appendedAt = d.Varint()
		d.Require(s.shard != 0)
	}
	if s.tracksLast {
		s.lastRecord = d.Offset() - 1
	}
	if !d.Done() {
		return errPartitionState
	}
	return nil
}
