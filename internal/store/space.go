package store

import (
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/volume"
)

// AdmitRecords returns a *DiskFullError if the volume has no space for that many bytes of records.
func (s *Store) AdmitRecords(bytes int) error {
	return s.volume.Admit(int64(bytes), volume.PriorityRecords)
}

// AdmitTombstones is AdmitRecords for a batch that OnlyDeletes.
func (s *Store) AdmitTombstones(bytes int) error {
	return s.volume.Admit(int64(bytes), volume.PriorityTombstones)
}

// OnlyDeletes reports whether a batch has only tombstones, for a partition in which they free space.
func (a *Append) OnlyDeletes() bool {
	if p := a.Partition; p == nil || p.rows.Load() == nil && p.CompactedTo() <= p.LogStart() {
		return false
	}
	var it recordbatch.Iterator
	if it.Reset(a.Batch, nil) != nil {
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

// entryKeyBytes is the approximate size of the keys that logging and applying a Raft entry write.
const entryKeyBytes = 256

// AdmitEntry is AdmitInternal for a follower's Raft entry of the given size.
//
// As on the leader, the estimate of the entry's rows and keys counts only against later writes. Rejecting an entry
// that fits would block the deletions behind it. For the same reason, only committed entries that add rows must leave
// space for a Raft snapshot.
func (s *Store) AdmitEntry(e *LogEntry, bytes int, committed bool) error {
	derived, priority := int64(0), volume.PriorityEntries
	if s.volume.Low() {
		for id, batch := range e.batches {
			s.mu.Lock()
			p := s.partitions[id]
			s.mu.Unlock()
			derived += entryKeyBytes + rowSpace(p, batch)
			if committed && s.volume.Full() && p != nil && p.rows.Load() != nil && !(&Append{Partition: p, Batch: batch}).OnlyDeletes() {
				priority = volume.PriorityCatchUp
			}
		}
	}
	err := s.volume.Admit(int64(bytes), priority)
	if err == nil {
		s.volume.Expect(derived)
	}
	return err
}

// ExpectRows counts the rows of a batch that a leader has admitted against later writes.
func (s *Store) ExpectRows(a *Append) {
	if s.volume.Low() {
		s.volume.Expect(rowSpace(a.Partition, a.Batch))
	}
}

// rowSpace returns the bytes of rows that a replica writes for a batch. p is nil if the partition is not open, and
// may then be a table. rowSpace decompresses the batch, so its callers skip it while there is plenty of space.
func rowSpace(p *Partition, batch []byte) int64 {
	if p != nil && p.rows.Load() == nil {
		return 0
	}
	switch rows := (&Append{Batch: batch}).readRows(nil); {
	case rows.err != nil:
		return 0 // a table rejects the batch
	case rows.records.Header().IsTransactional():
		return 2 * int64(rows.storedBytes()) // pending, and then committed
	default:
		return int64(rows.storedBytes())
	}
}

// DiskFull returns why records are rejected, or nil, and a channel that is closed when that changes.
func (s *Store) DiskFull() (full *DiskFullError, changed <-chan struct{}) {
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
func (s *Store) admitSpace(group []*Append) bool {
	bytes := 0
	for _, a := range group {
		if a.Records {
			bytes += len(a.Batch) + a.rowBytes()
		}
	}
	if bytes == 0 {
		return true
	}
	err := s.AdmitRecords(bytes)
	if err != nil && !slices.ContainsFunc(group, func(a *Append) bool { return a.Records && !a.OnlyDeletes() }) {
		err = s.AdmitTombstones(bytes)
	}
	if err != nil {
		for _, a := range group {
			a.Err = err
		}
	}
	return err == nil
}

// WithReserve calls write, which changes files on the store's volume, and calls it again with more of
// the reserve released for as long as it fails for lack of space.
func (s *Store) WithReserve(write func() error) error { return s.volume.WithReserve(write) }

// shrinkWAL frees the space of the write-ahead log.
func (s *Store) shrinkWAL() error {
	err := s.wal.Shrink(s.flush)
	if err != nil && !errors.Is(err, ErrFailed) {
		return errors.Join(err, s.diskErr())
	}
	return err
}
