package store

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/statelog"
)

const (
	// memTablesPerHeadroom sizes the headroom: four memtables can wait for a flush, and their
	// write-ahead logs take as much again.
	memTablesPerHeadroom = 8
	// On a small volume the headroom is 1/headroomShare of its size.
	headroomShare = 16
	// The lower bounds of the headroom, regardless of the memtable size.
	minSmallHeadroom, minLargeHeadroom = 2 << 20, 128 << 20
	// minReserveBytes is the reserve of an empty store.
	minReserveBytes = 1 << 20
	// probeInterval is how long a measurement of the free space is trusted.
	probeInterval = time.Second
)

// ErrDiskFull is matched by a *DiskFullError.
var ErrDiskFull = errors.New("disk full")

// DiskFullError rejects a write before any of it is stored.
type DiskFullError struct {
	Node        uint64 // 0 for the store that returns the error
	Dir         string
	FreeBytes   int64
	NeededBytes int64 // the free space at which the write is accepted
}

func (e *DiskFullError) Error() string {
	node := ""
	if e.Node != 0 {
		node = fmt.Sprintf(" on node %d", e.Node)
	}
	return fmt.Sprintf("%v: %s%s has %d bytes free and needs %d; delete topics or records, or enlarge the volume",
		ErrDiskFull, e.Dir, node, e.FreeBytes, e.NeededBytes)
}

// As makes errors.As find the public error.
func (e *DiskFullError) As(target any) bool { return base.AsPublic(new(*e), target) }

// Unwrap returns ErrDiskFull and syscall.ENOSPC.
func (e *DiskFullError) Unwrap() []error { return []error{ErrDiskFull, syscall.ENOSPC} }

// volume keeps a store from filling its file system. Writes have four priorities:
//
//   - Records are rejected while less than the headroom is free.
//   - Tombstones and copies of jobs can use the headroom and half of the reserve. They leave the rest to what
//     frees their space: compaction, and the outcomes of jobs.
//   - Internal writes, such as committed offsets and compactions, can use the headroom and most of the reserve.
//   - All other writes, such as deletions, flushes and Raft's state, can use everything.
//
// An admission costs a few atomic operations. The file system is asked again when the writes
// since the last probe have used their allowance, or after probeInterval.
type volume struct {
	fs     FS
	dir    string
	faults *statelog.Log
	// headroom is 0 if nothing is rejected or reserved, as on a file system that reports no size.
	headroom      int64
	opened        time.Time
	reclaimSignal chan struct{} // capacity 1; see Store.SpaceNews

	state     atomic.Pointer[volumeState]
	allowance atomic.Int64 // bytes that can be admitted before the next probe
	inFlight  atomic.Int64 // bytes that are admitted and not written yet
	// logged counts the bytes written to the write-ahead log, and flushed those of them that are in tables.
	logged, flushed atomic.Int64
	// dbBytes plus logged estimates the size of the database, without the value log.
	dbBytes atomic.Int64
	idle    stopwatch // runs while no commit is in progress

	mu      sync.Mutex // taken under Pebble's locks, so its holder must not call Pebble
	reserve reserve
	aged    time.Duration // the idle time at which inFlight was last aged
}

// priority is that of a write which can be rejected; see volume.
type priority int8

const (
	priorityRecords priority = iota
	priorityLow
	priorityInternal
)

// volumeState is the result of a probe.
type volumeState struct {
	at    time.Duration // since volume.opened
	free  int64
	total int64 // the size of the volume; 0 if unknown
	spare int64 // bytes available to internal writes
	// keep is the part of the reserve that internal writes must leave.
	keep int64
	// margin is the part of spare that priorityLow must leave.
	margin int64
	// depleted reports that the reserve is smaller than it should be.
	depleted bool
	full     *DiskFullError
	changed  chan struct{} // closed when full changes between nil and not nil
}

// newVolume measures the volume, and lowers the sizes in o that are too large for it.
func newVolume(o *Options) *volume {
	v := &volume{fs: o.FS, dir: o.Dir, faults: statelog.New(o.Logger, o.Clock), opened: time.Now(), reclaimSignal: make(chan struct{}, 1)}
	v.reserve = reserve{fs: o.FS, dir: o.Dir}
	v.idle.resume()
	v.state.Store(&volumeState{free: math.MaxInt64, spare: math.MaxInt64, changed: make(chan struct{})})
	if !o.GuardSpace {
		return v
	}
	u, err := o.FS.GetDiskUsage(o.Dir)
	if err != nil || u.TotalBytes == 0 {
		return v
	}
	v.headroom = min(max(memTablesPerHeadroom*o.MemTableBytes, minLargeHeadroom), max(int64(u.TotalBytes/headroomShare), minSmallHeadroom))
	o.MemTableBytes = min(o.MemTableBytes, v.headroom/memTablesPerHeadroom)
	v.reserve.fileBytes = v.headroom / reserveFiles
	return v
}

// scaled returns bytes, or 1/share of the headroom if that is less.
func (v *volume) scaled(bytes, share int64) int64 {
	if v.headroom == 0 {
		return bytes
	}
	return min(bytes, v.headroom/share)
}

// AdmitRecords returns a *DiskFullError if the volume has no space for that many bytes of records.
func (s *Store) AdmitRecords(bytes int) error { return s.volume.admit(int64(bytes), priorityRecords) }

// AdmitTombstones is AdmitRecords for a batch that OnlyDeletes.
func (s *Store) AdmitTombstones(bytes int) error {
	return s.volume.admit(int64(bytes), priorityLow)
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
func (s *Store) AdmitInternal(bytes int) error { return s.volume.admit(int64(bytes), priorityInternal) }

// DiskFull returns why records are rejected, or nil, and a channel that is closed when that changes.
func (s *Store) DiskFull() (full *DiskFullError, changed <-chan struct{}) {
	v := s.volume
	// A probe in progress is not awaited: its disk may hang.
	if st := v.state.Load(); v.headroom > 0 && v.stale(st) && s.beginRead() == nil {
		defer s.endRead()
		if v.mu.TryLock() {
			defer v.mu.Unlock()
			v.probeLocked(0)
		}
	}
	st := v.state.Load()
	return st.full, st.changed
}

// VolumeBytes returns the free space, without the reserve, and the size of the volume at the last
// probe. Both are 0 if they are unknown.
func (s *Store) VolumeBytes() (free, total int64) {
	if st := s.volume.state.Load(); st.total > 0 {
		return st.free, st.total
	}
	return 0, 0
}

// SpareBytes returns the largest write that AdmitInternal accepted at the last probe.
func (s *Store) SpareBytes() int64 { return max(0, s.volume.state.Load().spare/2) }

func (v *volume) stale(st *volumeState) bool {
	return st.full != nil || v.allowance.Load() < 0 || time.Since(v.opened)-st.at >= probeInterval
}

func (v *volume) admit(bytes int64, p priority) error {
	if v.headroom == 0 {
		return nil
	}
	v.allowance.Add(-bytes)
	st := v.state.Load()
	if v.stale(st) {
		st = v.probe(bytes)
	}
	need := 2 * bytes // in the write-ahead log and in a table
	if p == priorityLow {
		need += st.margin
	}
	switch {
	case p == priorityRecords && st.full != nil:
		return st.full
	case p == priorityRecords && need > st.free:
		return &DiskFullError{Dir: v.dir, FreeBytes: st.free, NeededBytes: need}
	case need > st.spare:
		return &DiskFullError{Dir: v.dir, FreeBytes: st.free, NeededBytes: st.free + need - st.spare}
	}
	v.inFlight.Add(bytes)
	return nil
}

func (v *volume) probe(next int64) *volumeState {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.probeLocked(next)
}

// probeLocked measures the free space and sizes the reserve, before a write of next bytes.
func (v *volume) probeLocked(next int64) *volumeState {
	old := v.state.Load()
	st := *old
	st.at = time.Since(v.opened)
	// A store needs no more space for recovery than it takes to rewrite its database.
	target := min(v.headroom, minReserveBytes+2*(v.dbBytes.Load()+v.logged.Load()+next))
	v.allowance.Store(target / 16)
	defer v.state.Store(&st)
	u, err := v.fs.GetDiskUsage(v.dir)
	if err != nil {
		v.faults.Begin(slog.LevelWarn, "usage", "", err, "free disk space is unknown; using the last measurement", "dir", v.dir)
		st.total = 0
		return &st
	}
	v.faults.End("usage")
	free, err := v.reserve.resize(target, int64(u.AvailBytes))
	if err != nil {
		v.faults.Begin(slog.LevelWarn, "reserve", "", err, "disk space cannot be reserved", "dir", v.dir)
	} else if !v.reserve.unsupported {
		v.faults.End("reserve")
	}
	st.free, st.total = max(0, free-v.inFlightLocked()), int64(u.TotalBytes)
	st.keep, st.margin = v.logged.Load()-v.flushed.Load()+target/4, target/4
	st.spare = free + v.reserve.bytes() - st.keep - v.inFlight.Load()
	st.depleted = v.reserve.bytes() < target

	resume := v.headroom + v.headroom/4 // above the threshold, so that the state does not flap
	if st.full = nil; st.free < v.headroom || old.full != nil && st.free < resume {
		st.full = &DiskFullError{Dir: v.dir, FreeBytes: st.free, NeededBytes: resume}
	}
	if (st.full == nil) == (old.full == nil) {
		return &st
	}
	if st.full != nil {
		v.faults.Begin(slog.LevelError, "full", "", st.full, "disk full; records are rejected", "dir", v.dir)
		v.notify()
	} else {
		v.faults.End("full")
	}
	st.changed = make(chan struct{})
	v.state.Store(&st)
	close(old.changed)
	return &st
}

// inFlightLocked returns the admitted bytes that are still to be written. Some never are, such as
// duplicates and proposals that Raft drops, so the count halves with every probeInterval of idle time.
// Time spent in commits does not count: on a slow disk the admitted bytes wait behind them.
func (v *volume) inFlightLocked() int64 {
	n := v.inFlight.Load()
	intervals := (v.idle.elapsed() - v.aged) / probeInterval
	v.aged += intervals * probeInterval
	left := n >> min(intervals, 63)
	v.inFlight.Add(left - n)
	return left
}

// written records that admitted bytes have reached the file system.
func (v *volume) written(bytes int64) {
	for {
		n := v.inFlight.Load()
		if n == 0 || v.inFlight.CompareAndSwap(n, max(0, n-bytes)) {
			return
		}
	}
}

// measured records the size of the database.
func (v *volume) measured(bytes int64) {
	v.dbBytes.Store(bytes - v.logged.Load())
	v.allowance.Store(-1)
}

func (v *volume) notify() {
	select {
	case v.reclaimSignal <- struct{}{}:
	default:
	}
}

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
