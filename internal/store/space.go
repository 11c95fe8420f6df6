package store

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/volume"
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
	measure := othersLow || s.volume.Low()
	for _, a := range batches {
		if measure {
			bytes += replicatedCost(PartitionOf(a.Partition), a.Batch)
		} else {
			bytes += len(a.Batch)
		}
	}
	return bytes
}

// AdmitRecords returns a *DiskFullError if the volume has no space for records of the given cost.
func (s *Store) AdmitRecords(bytes int) error {
	return s.volume.Admit(int64(bytes), volume.PriorityRecords)
}

// AdmitTombstones is AdmitRecords for batches that OnlyDelete.
func (s *Store) AdmitTombstones(bytes int) error {
	return s.volume.Admit(int64(bytes), volume.PriorityTombstones)
}

// OnlyDelete reports whether batches have only tombstones, for partitions in which they free space.
func OnlyDelete(batches []*storetype.Append) bool {
	return !slices.ContainsFunc(batches, func(a *storetype.Append) bool { return !onlyDeletes(PartitionOf(a.Partition), a.Batch) })
}

func onlyDeletes(p *Partition, batch []byte) bool {
	if p == nil || p.rows.Load() == nil && p.CompactedTo() <= p.LogStart() {
		return false
	}
	var it recordbatch.Iterator
	if it.Reset(batch, nil) != nil {
		return false
	}
	for it.Next() {
		if r := it.Record(); r.Key == nil || r.Value != nil {
			return false
		}
	}
	return it.Err() == nil
}

// AdmitInternal is AdmitRecords for writes that continue while records are rejected. It fails only
// when the remaining space is needed to delete data and to restart.
func (s *Store) AdmitInternal(bytes int) error {
	return s.volume.Admit(int64(bytes), volume.PriorityInternal)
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
	if !committed && !s.volume.Low() {
		return s.volume.AdmitEntry(int64(otherBytes+len(e.Payload)), volume.PriorityInternal)
	}
	bytes, priority := otherBytes, volume.PriorityInternal
	for id, batch := range e.batches {
		p := s.openPartition(id)
		bytes += replicatedCost(p, batch)
		addsRows := committed && s.volume.Low() && p != nil && p.rows.Load() != nil && !onlyDeletes(p, batch)
		if addsRows {
			priority = volume.PriorityCatchUp
		}
	}
	return s.volume.AdmitEntry(int64(bytes), priority)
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

// Room is the disk space that a store has for more writes. Nodes send it to each other.
type Room struct {
	Dir        string `json:"dir"`
	Free       int64  `json:"free"`
	Records    int64  `json:"records"`
	Tombstones int64  `json:"tombstones"`
	// Recycled is the size up to which a write finds its space in the existing files of the write-ahead log.
	Recycled int64 `json:"recycled"`
}

// Room returns the space at the last probe, or nil if there was plenty.
func (s *Store) Room() *Room {
	if !s.volume.Low() {
		return nil
	}
	u := s.volume.Usage()
	return &Room{Dir: s.opts.Dir, Free: u.Free, Recycled: s.opts.MemTableBytes,
		Records: u.Available(volume.PriorityRecords), Tombstones: u.Available(volume.PriorityTombstones)}
}

// Lacks returns why records or tombstones of the given cost do not fit, or nil. A nil r has plenty of space.
func (r *Room) Lacks(bytes int, tombstones bool) *storetype.DiskFullError {
	if r == nil {
		return nil
	}
	missing := volume.Space(int64(bytes)) - r.Records
	if tombstones {
		missing = volume.Space(int64(bytes)) - r.Tombstones
	}
	if missing <= 0 {
		return nil
	}
	return &storetype.DiskFullError{Dir: r.Dir, FreeBytes: r.Free, NeededBytes: r.Free + missing}
}

// Take subtracts the space that stays in use after a write of the given cost.
func (r *Room) Take(bytes int) {
	used := volume.Space(int64(bytes)) - min(int64(bytes), r.Recycled)
	r.Records, r.Tombstones = r.Records-used, r.Tombstones-used
}

// DiskFull returns why records are rejected, or nil, and a channel that is closed when that changes.
func (s *Store) DiskFull() (full *storetype.DiskFullError, changed <-chan struct{}) {
	if s.volume.Stale() && s.beginRead() == nil {
		defer s.endRead()
		s.volume.TryProbe()
	}
	u := s.volume.Usage()
	return u.Full, u.Changed
}

// Full reports whether records were rejected at the last probe. It does not block.
func (s *Store) Full() bool { return s.volume.Full() }

// VolumeBytes returns the free space, without the reserve, and the size of the volume at the last
// probe. Both are 0 if they are unknown.
func (s *Store) VolumeBytes() (free, total int64) {
	if u := s.volume.Usage(); u.Total > 0 {
		return u.Free, u.Total
	}
	return 0, 0
}

// SpareBytes returns the largest write that AdmitInternal accepted at the last probe.
func (s *Store) SpareBytes() int64 { return max(0, s.volume.Usage().Spare/2) }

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
	if err != nil && !slices.ContainsFunc(group, func(a *storetype.Append) bool { return a.Records && !onlyDeletes(PartitionOf(a.Partition), a.Batch) }) {
		err = s.AdmitTombstones(bytes)
	}
	if err != nil {
		for _, a := range group {
			a.Err = err
		}
	}
	return err == nil
}

// sizeReserve tells the volume how large the database is.
func (s *Store) sizeReserve(m *pebble.Metrics) {
	s.volume.SetTableBytes(m.Total().TablesSize)
	s.volume.SetDatabaseBytes(int64(s.wal.DatabaseBytes(m)))
}

// WithReserve calls write, which changes files on the store's volume, and calls it again with more of
// the reserve released for as long as it fails for lack of space.
func (s *Store) WithReserve(write func() error) error { return s.volume.WithReserve(write) }

// shrinkWAL frees the space of the write-ahead log.
func (s *Store) shrinkWAL() error {
	err := s.wal.Shrink(s.flush)
	if err != nil && !errors.Is(err, storetype.ErrFailed) {
		return errors.Join(err, s.diskErr())
	}
	return err
}
