package volume

import (
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// memTablesPerHeadroom sizes the headroom: four memtables can wait for a flush, and their
	// write-ahead logs take as much again.
	memTablesPerHeadroom = 8
	// On a small volume the headroom is 1/headroomShare of its size.
	headroomShare = 16
	// The lower bounds of the headroom, regardless of the memtable size.
	minSmallHeadroom, minLargeHeadroom = 2 << 20, 128 << 20
	// lowHeadrooms is the free space, in headrooms, below which a volume is Low.
	lowHeadrooms = 16
	// A volume is nearly full once less than 1/nearlyFullShare of it is left for records. A small store can run for long in that
	// share of a large volume, so the limit is also at most the size of the store, or nearlyFullBytes if that is more.
	nearlyFullShare, nearlyFullBytes = 10, 4 << 30
	// minReserveBytes is the reserve of an empty store.
	minReserveBytes = 1 << 20
	// ProbeInterval is how long a measurement of the free space is trusted.
	ProbeInterval = time.Second
	// stalledPeriod is how long a volume is full after it has rejected a Raft entry. The leader resends the entry sooner.
	stalledPeriod = 10 * time.Second
)

// Options configure a Volume.
type Options struct {
	FS     vfs.FS
	Dir    string // the data directory, which exists
	Logger *slog.Logger
	Clock  base.Clock // for FullWithin, and paces log messages
	// Guard enables the reserve and the rejection of writes.
	Guard bool
	// MemTableBytes is the size of a memtable that the store would like; see Volume.MemTableBytes.
	MemTableBytes int64
}

// Volume is the free space of a data directory. All methods may be called concurrently.
type Volume struct {
	fs     vfs.FS
	dir    string
	clock  base.Clock
	faults *statelog.Log
	// headroom is 0 if nothing is rejected or reserved, as on a file system that reports no size.
	headroom      int64
	opened        time.Time
	reclaimSignal chan struct{} // capacity 1; see News

	state     atomic.Pointer[Usage]
	allowance atomic.Int64 // bytes that can be admitted before the next probe
	inFlight  atomic.Int64 // bytes that are admitted and not written yet
	held      atomic.Int64 // bytes that the commits of open transactions will write
	// logged counts the bytes written to the write-ahead log, and flushed those of them that are in tables.
	logged, flushed atomic.Int64
	// dbBytes plus logged estimates the size of the database, without the value log.
	dbBytes    atomic.Int64
	storeBytes atomic.Int64 // including the value log
	compaction compactionSpace
	idle       stopwatch // runs while no write is in progress
	probes     base.Meter
	// abandonedBlobs counts the blob files that have run out of space; see outputFile.
	abandonedBlobs atomic.Int64

	mu      sync.Mutex // taken under Pebble's locks, so its holder must not call Pebble
	reserve reserve
	aged    time.Duration // the idle time at which inFlight was last aged
	// The volume is full until stalledUntil, since opened, because a Raft entry lacks stalledBytes.
	stalledUntil time.Duration
	stalledBytes int64
}

// Priority is that of a write which can be rejected; see the package documentation.
type Priority int8

// The priorities, the lowest first.
const (
	PriorityRecords Priority = iota
	PriorityCopies
	PriorityTombstones
	PriorityCatchUp
	PriorityInternal
)

// Usage is the result of a probe. Free and Spare are math.MaxInt64 until the first one.
type Usage struct {
	Free  int64 // without the reserve, the admitted bytes and the space of open transactions
	Total int64 // the size of the volume; 0 if unknown
	Spare int64 // bytes available to internal writes
	// Depleted reports that the reserve is smaller than it should be.
	Depleted bool
	// NearlyFull reports that little space is left for records, or none.
	NearlyFull bool
	// LacksRoom reports that records are rejected, or would still be if they had been. Unlike Full, it survives a restart.
	LacksRoom bool
	Full      *storetype.DiskFullError // why records are rejected, or nil
	Changed   chan struct{}            // closed when Full changes between nil and not nil

	at     time.Duration // since Volume.opened
	freed  time.Time     // when Full last became nil, by Options.Clock
	flush  int64         // the part of Free that the flush of earlier writes will take
	keep   int64         // the part of the reserve that internal writes must leave
	margin int64         // the part of Spare that PriorityTombstones must leave; PriorityCopies leaves twice as much
}

// Available returns the space that a write of the given priority may take.
func (u *Usage) Available(p Priority) int64 {
	switch p {
	case PriorityRecords:
		if u.Full != nil {
			return 0
		}
		return min(u.Free-u.flush, u.Spare)
	case PriorityCopies: // they would otherwise block the tombstones that free the disk
		return u.Spare - 2*u.margin
	case PriorityTombstones:
		return u.Spare - u.margin
	case PriorityCatchUp:
		return u.Spare - u.margin/2
	default:
		return u.Spare
	}
}

// Space returns the most disk space that a write of the given bytes takes: they go to the write-ahead log, and
// from there to a table.
func Space(bytes int64) int64 { return 2 * bytes }

// New measures the volume. The reserve is created by the first probe.
func New(o Options) *Volume {
	v := &Volume{fs: o.FS, dir: o.Dir, clock: o.Clock, faults: statelog.New(o.Logger, o.Clock), opened: time.Now(), reclaimSignal: make(chan struct{}, 1)}
	v.reserve = reserve{fs: o.FS, dir: o.Dir}
	v.idle.start()
	v.state.Store(&Usage{Free: math.MaxInt64, Spare: math.MaxInt64, Changed: make(chan struct{})})
	if !o.Guard {
		return v
	}
	u, err := o.FS.GetDiskUsage(o.Dir)
	if err != nil || u.TotalBytes == 0 {
		return v
	}
	share := max(int64(u.TotalBytes/headroomShare), minSmallHeadroom)
	v.headroom = min(max(memTablesPerHeadroom*o.MemTableBytes, minLargeHeadroom), share)
	v.compaction.max = min(maxCompactionBytes, share)
	v.reserve.fileBytes = v.headroom / reserveFiles
	return v
}

// Headroom returns the free space below which records are rejected, or 0 if the volume is not guarded.
func (v *Volume) Headroom() int64 { return v.headroom }

// MemTableBytes lowers the size of a memtable if it is too large for the volume.
func (v *Volume) MemTableBytes(wanted int64) int64 { return v.Scaled(wanted, memTablesPerHeadroom) }

// Scaled returns bytes, or 1/share of the headroom if that is less.
func (v *Volume) Scaled(bytes, share int64) int64 {
	if v.headroom == 0 {
		return bytes
	}
	return min(bytes, v.headroom/share)
}

// Usage returns the result of the last probe.
func (v *Volume) Usage() Usage { return *v.state.Load() }

// Full reports whether records were rejected at the last probe.
func (v *Volume) Full() bool { return v.state.Load().Full != nil }

// Low reports whether so little was free at the last probe that a burst of writes could fill the volume.
func (v *Volume) Low() bool { return v.state.Load().Free < lowHeadrooms*v.headroom }

// FullWithin reports whether records are rejected, or were less than d ago.
func (v *Volume) FullWithin(d time.Duration) bool {
	st := v.state.Load()
	return st.Full != nil || !st.freed.IsZero() && v.clock.Now().Sub(st.freed).Abs() < d // the clock may have jumped back
}

// Probe measures the free space now.
func (v *Volume) Probe() Usage { return *v.probe(0) }

// Stale reports whether the last probe should be repeated.
func (v *Volume) Stale() bool { return v.headroom > 0 && v.stale(v.state.Load()) }

// Stalled returns how long the current probe has taken, or 0. Admissions wait for it.
func (v *Volume) Stalled() time.Duration { return v.probes.Stalled() }

// TryProbe probes, unless a probe is in progress: its disk may hang.
func (v *Volume) TryProbe() {
	if v.mu.TryLock() {
		defer v.mu.Unlock()
		v.probeLocked(0)
	}
}

func (v *Volume) stale(st *Usage) bool {
	return st.Full != nil || v.allowance.Load() < 0 || time.Since(v.opened)-st.at >= ProbeInterval
}

// Admit returns a *DiskFullError if the volume has no space for a write.
func (v *Volume) Admit(bytes int64, p Priority) error {
	if v.headroom == 0 {
		return nil
	}
	v.allowance.Add(-bytes)
	st := v.state.Load()
	if v.stale(st) {
		st = v.probe(bytes)
	}
	if p == PriorityRecords && st.Full != nil {
		return st.Full
	}
	if missing := Space(bytes) - st.Available(p); missing > 0 {
		return &storetype.DiskFullError{Dir: v.dir, FreeBytes: st.Free, NeededBytes: st.Free + missing}
	}
	v.inFlight.Add(bytes)
	if bytes > st.margin && v.Low() {
		v.probe(0) // grows the reserve, before a compaction or another program takes the space of this write
	}
	return nil
}

// AdmitEntry is Admit for a Raft entry that the leader will resend. A replica that cannot store such an entry
// cannot store anything behind it, so the volume then counts as full, however much is free.
func (v *Volume) AdmitEntry(bytes int64, p Priority) error {
	err := v.Admit(bytes, p)
	if err == nil {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	// The space of a backlog is an estimate, so an entry that only waits behind one may still fit.
	if missing := Space(bytes-v.inFlight.Load()) - v.state.Load().Available(p); missing > 0 {
		v.stalledUntil, v.stalledBytes = time.Since(v.opened)+stalledPeriod, missing
		v.probeLocked(0)
	}
	return err
}

// Hold keeps the space for bytes that the commit of an open transaction will write, until Release. They count
// as admitted with the transaction's batch.
func (v *Volume) Hold(bytes int64) {
	v.held.Add(bytes)
	v.written(bytes)
	if v.headroom > 0 && v.allowance.Add(-bytes) < 0 {
		v.probe(0) // grows the reserve
	}
}

// Release ends a Hold of heldBytes. The transaction's end is about to write writeBytes.
func (v *Volume) Release(heldBytes, writeBytes int64) {
	v.inFlight.Add(writeBytes)
	v.held.Add(-heldBytes)
	v.allowance.Add(-heldBytes)
}

func (v *Volume) probe(next int64) *Usage {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.probeLocked(next)
}

// probeLocked measures the free space and sizes the reserve, before a write of next bytes.
func (v *Volume) probeLocked(next int64) *Usage {
	defer v.probes.End(v.probes.Begin())
	old := v.state.Load()
	st := *old
	st.at = time.Since(v.opened)
	// A store needs no more space for recovery than it takes to rewrite its database.
	rewrite := minReserveBytes + 2*(v.dbBytes.Load()+v.logged.Load()+next)
	recovery := min(v.headroom, rewrite)
	v.allowance.Store(recovery / 16)
	defer v.state.Store(&st)
	u, err := v.fs.GetDiskUsage(v.dir)
	if err != nil {
		v.faults.Begin(slog.LevelWarn, "usage", "", err, "free disk space is unknown; using the last measurement", "dir", v.dir)
		st.Total = 0
		return &st
	}
	v.faults.End("usage")
	inFlight, held := v.inFlightLocked(), Space(v.held.Load())
	flush := inFlight + v.logged.Load() - v.flushed.Load()
	// The reserve grows by the space that admitted writes still need, so that nothing else can take it. Half of the
	// space for recovery is meant for writes in progress, and with plenty of space they need no more protection.
	extra := held
	if int64(u.AvailBytes) < lowHeadrooms*v.headroom {
		extra += max(0, inFlight+flush-recovery/2)
	}
	compaction := min(rewrite-recovery, v.compaction.wanted(v.headroom, int64(u.AvailBytes), v.reserve.bytes()-recovery-extra))
	free, err := v.reserve.resize(recovery+extra+compaction, int64(u.AvailBytes))
	if err != nil {
		v.faults.Begin(slog.LevelWarn, "reserve", "", err, "disk space cannot be reserved", "dir", v.dir)
	} else if !v.reserve.unsupported {
		v.faults.End("reserve")
	}
	extraReserved := min(extra, max(0, v.reserve.bytes()-recovery))
	st.Free, st.Total = max(0, free+extraReserved-held-inFlight), int64(u.TotalBytes)
	st.flush, st.margin = flush, recovery/4
	st.keep = held + inFlight + flush + st.margin
	st.Spare = free + v.reserve.bytes() - st.keep - v.compaction.keep(compaction, v.reserve.bytes()-recovery-extra)
	st.Depleted = v.reserve.bytes() < recovery+extra

	resume := v.headroom + v.headroom/4 // above the threshold, so that the state does not flap
	switch {
	case st.at < v.stalledUntil:
		st.Full = &storetype.DiskFullError{Dir: v.dir, FreeBytes: st.Free, NeededBytes: max(resume, st.Free+v.stalledBytes)}
	case st.Free < v.headroom, old.Full != nil && st.Free < resume:
		st.Full = &storetype.DiskFullError{Dir: v.dir, FreeBytes: st.Free, NeededBytes: resume}
	default:
		st.Full = nil
	}
	st.LacksRoom = st.Full != nil || st.Free < resume
	v.checkNearlyFull(&st)
	if (st.Full == nil) == (old.Full == nil) {
		return &st
	}
	if st.Full != nil {
		v.faults.Begin(slog.LevelError, "full", "", st.Full, "disk full; records are rejected", "dir", v.dir)
		v.Notify()
	} else {
		v.faults.End("full")
		st.freed = v.clock.Now()
	}
	st.Changed = make(chan struct{})
	v.state.Store(&st)
	close(old.Changed)
	return &st
}

// checkNearlyFull updates st.NearlyFull, and logs its changes.
func (v *Volume) checkNearlyFull(st *Usage) {
	limit := min(st.Total/nearlyFullShare, max(v.storeBytes.Load(), nearlyFullBytes))
	if st.NearlyFull {
		limit += limit / 4 // so that the state does not flap
	}
	left := st.Free - v.headroom
	st.NearlyFull = st.Full != nil || left < limit
	switch {
	case !st.NearlyFull:
		v.faults.End("nearly full")
	case st.Full == nil:
		err := fmt.Errorf("%d of %d bytes are left for records", left, st.Total)
		v.faults.Begin(slog.LevelWarn, "nearly full", "", err, "disk nearly full", "dir", v.dir)
	}
}

// inFlightLocked returns the admitted bytes that are still to be written. Some never are, such as
// duplicates and proposals that Raft drops, so the count halves with every ProbeInterval of idle time.
// Time spent in commits does not count: on a slow disk the admitted bytes wait behind them.
func (v *Volume) inFlightLocked() int64 {
	n := v.inFlight.Load()
	intervals := (v.idle.elapsed() - v.aged) / ProbeInterval
	v.aged += intervals * ProbeInterval
	left := n >> min(intervals, 63)
	v.inFlight.Add(left - n)
	return left
}

// CommitsBegan records that commits are in progress, behind which admitted bytes may wait, until a call of CommitsEnded.
func (v *Volume) CommitsBegan() { v.idle.pause() }

// CommitsEnded ends one call of CommitsBegan.
func (v *Volume) CommitsEnded() { v.idle.resume() }

// written records that admitted bytes have reached the file system.
func (v *Volume) written(bytes int64) {
	for {
		n := v.inFlight.Load()
		if n == 0 || v.inFlight.CompareAndSwap(n, max(0, n-bytes)) {
			return
		}
	}
}

// SetDatabaseBytes records the size of the database, which determines that of the reserve, and that of the value log.
func (v *Volume) SetDatabaseBytes(bytes, valueBytes int64) {
	v.storeBytes.Store(bytes + valueBytes)
	v.dbBytes.Store(bytes - v.logged.Load())
	v.allowance.Store(-1)
}

// News returns a channel that is signaled when space should be reclaimed. It supports one receiver.
func (v *Volume) News() <-chan struct{} { return v.reclaimSignal }

// Notify signals News. It does not block.
func (v *Volume) Notify() {
	select {
	case v.reclaimSignal <- struct{}{}:
	default:
	}
}
