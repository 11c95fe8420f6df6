package store

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/volume"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// A write is admitted once, for its cost: all the bytes that the store writes because of it. The standalone Log, a
// leader and its followers compute the same cost. What has been admitted is never rejected later, so a Raft entry
// in the log is always applied, and a transaction can always end.

// entryKeyBytes is the approximate size of the keys that logging and applying a Raft entry write for a batch.
const entryKeyBytes = 256

// cost returns the bytes that a store writes for a batch: the batch and, in a table, its uncompressed rows. The commit
// of a transaction writes those rows again. rows is nil if the batch has none.
func cost(batch []byte, rows *batchRows) int {
	switch {
	case rows == nil || rows.err != nil: // a table rejects an invalid batch
		return len(batch)
	case rows.transactional:
		return len(batch) + rows.storedBytes() + rows.commitBytes()
	default:
		return len(batch) + rows.storedBytes()
	}
}

// replicatedCost returns the cost of a batch in a Raft entry, which it may have to decompress. p is nil if the
// partition is not open, and may then be a table.
func replicatedCost(p *Partition, batch []byte) int {
	if p != nil && p.rows.Load() == nil {
		return entryKeyBytes + cost(batch, nil)
	}
	return entryKeyBytes + cost(batch, decodeRows(&storetype.Append{Batch: batch}, nil))
}

// ReplicatedStepCost returns the cost of a queue's step of the given size, which is stored in the Raft log and as keys.
func ReplicatedStepCost(bytes int) int { return 2 * bytes }

// ProposalCost returns the cost of batches that a leader is about to propose. To save their decompression, it
// returns only their size if this store has plenty of space and othersLow is false.
func (s *Store) ProposalCost(batches []*storetype.Append, othersLow bool) (bytes int) {
	measure := othersLow || s.Volume().Low()
	for _, a := range batches {
		if measure {
			bytes += replicatedCost(PartitionOf(a.Partition), a.Batch)
		} else {
			bytes += len(a.Batch)
		}
	}
	return bytes
}

// ReserveUse says which batches of a partition a full disk still admits.
type ReserveUse int8

const (
	ReserveForNothing    ReserveUse = iota
	ReserveForTombstones            // of a compacted topic, in which they free space
	ReserveForAll                   // of a table of positions: an aggregate needs them to start, and to report the full disk
)

// SetReserveUse tells the store about its partitions. Only a disk that is low on space calls of, which must not use the store.
func (s *Store) SetReserveUse(of func(base.PartitionID) ReserveUse) { s.reserveUse.Store(&of) }

// MayUseReserve reports whether a full disk admits all the batches.
func MayUseReserve(batches []*storetype.Append) bool {
	return !slices.ContainsFunc(batches, func(a *storetype.Append) bool { return !mayUseReserve(PartitionOf(a.Partition), a.Batch) })
}

func mayUseReserve(p *Partition, batch []byte) bool {
	if p == nil {
		return false
	}
	isTable, onlyDeletes := p.rows.Load() != nil, hasOnlyDeletions(batch)
	if isTable == onlyDeletes { // the usual cases need no search among the topics
		return isTable
	}
	of := p.store.reserveUse.Load()
	if of == nil {
		return false
	}
	use := (*of)(p.id)
	return use == ReserveForAll || (use == ReserveForTombstones && onlyDeletes)
}

// hasOnlyDeletions reports whether each record is a tombstone, or the marker with which the deletion of a stream begins.
func hasOnlyDeletions(batch []byte) bool {
	var it recordbatch.Iterator
	if it.Reset(batch, nil) != nil {
		return false
	}
	for it.Next() {
		r := it.Record()
		isMarker := len(r.Value) == 0 && streamkey.IsMarker(r.Key)
		if !isMarker && !isTombstone(r) {
			return false
		}
	}
	return it.Err() == nil
}

// AdmitEntry is AdmitInternal for a follower's Raft entry. otherBytes is what the entry writes besides the batches
// of its payload. A transaction marker is always admitted, because its space is held.
//
// A committed entry shows that the follower is catching up. Its backlog may then be of any size, so its rows are
// measured even with plenty of space, and must leave space for a Raft snapshot.
func (s *Store) AdmitEntry(e *LogEntry, otherBytes int, committed bool) error {
	if h, err := recordbatch.ParseHeader(e.Payload); err == nil && e.Parts == nil && h.IsControl() {
		return nil
	}
	if !committed && !s.Volume().Low() {
		return s.Volume().AdmitEntry(int64(otherBytes+len(e.Payload)), volume.PriorityInternal)
	}
	bytes, priority := otherBytes, volume.PriorityInternal
	for id, batch := range e.batches {
		p := s.openPartition(id)
		bytes += replicatedCost(p, batch)
		addsRows := committed && s.Volume().Low() && p != nil && p.rows.Load() != nil && !mayUseReserve(p, batch)
		if addsRows {
			priority = volume.PriorityCatchUp
		}
	}
	return s.Volume().AdmitEntry(int64(bytes), priority)
}

// openPartition returns a partition if it is open, and otherwise nil.
func (s *Store) openPartition(id base.PartitionID) *Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.partitions[id]
}

// admit admits the rows that a build is about to write, and holds the space of the pending ones.
func (c *rowBuilder) admit() error {
	pending, bytes := make(map[int64]*batchRows), c.bytes
	for _, row := range c.rows {
		if !keys.IsRow(row.key) {
			addPendingRow(pending, row.key, row.value.Size())
		}
	}
	for _, rows := range pending {
		bytes += rows.commitBytes()
	}
	if bytes == 0 {
		return nil // an empty table can be created on a full disk
	}
	if err := c.p.store.AdmitRecords(bytes); err != nil {
		return err
	}
	for producer, rows := range pending {
		c.p.store.held.add(c.p.id, producer, rows)
	}
	return nil
}

// admitSpace rejects an atomic group if the volume has no space for its records.
func (s *Store) admitSpace(group []*storetype.Append) bool {
	bytes := 0
	for _, a := range group {
		if a.Records {
			bytes += cost(a.Batch, rowsOf(a))
		}
	}
	if bytes == 0 {
		return true
	}
	err := s.AdmitRecords(bytes)
	if err != nil && !slices.ContainsFunc(group, func(a *storetype.Append) bool { return a.Records && !mayUseReserve(PartitionOf(a.Partition), a.Batch) }) {
		err = s.AdmitTombstones(bytes)
	}
	if err != nil {
		for _, a := range group {
			a.Err = err
		}
	}
	return err == nil
}
