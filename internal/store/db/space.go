package db

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/volume"
)

// AdmitRecords returns a *DiskFullError if the volume has no space for records of the given cost.
func (db *DB) AdmitRecords(bytes int) error {
	return db.volume.Admit(int64(bytes), volume.PriorityRecords)
}

// AdmitTombstones is AdmitRecords for batches that MayUseReserve.
func (db *DB) AdmitTombstones(bytes int) error {
	return db.volume.Admit(int64(bytes), volume.PriorityTombstones)
}

// AdmitInternal is AdmitRecords for writes that continue while records are rejected. It fails only
// when the remaining space is needed to delete data and to restart.
func (db *DB) AdmitInternal(bytes int) error {
	return db.volume.Admit(int64(bytes), volume.PriorityInternal)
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
func (db *DB) Room() *Room {
	if !db.volume.Low() {
		return nil
	}
	u := db.volume.Usage()
	return &Room{Dir: db.opts.Dir, Free: u.Free, Recycled: db.opts.MemTableBytes,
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
func (db *DB) DiskFull() (full *storetype.DiskFullError, changed <-chan struct{}) {
	if db.volume.Stale() && db.BeginRead() == nil {
		defer db.EndRead()
		db.volume.TryProbe()
	}
	u := db.volume.Usage()
	return u.Full, u.Changed
}

// Full reports whether records were rejected at the last probe. It does not block.
func (db *DB) Full() bool { return db.volume.Full() }

// NearlyFull reports whether little space was left for records at the last probe, or none. It does not block.
func (db *DB) NearlyFull() bool { return db.volume.Usage().NearlyFull }

// LacksRoom reports whether the disk was full at the last probe, or may have been so before Open. It does not block.
func (db *DB) LacksRoom() bool { return db.volume.Usage().LacksRoom }

// SpaceAlerts returns an alert while the disk is nearly full, but still accepts records. It blocks only then.
func (db *DB) SpaceAlerts() []string {
	if !db.NearlyFull() || db.Full() {
		return nil
	}
	// Without writes, nothing else notices that there is space again.
	if full, _ := db.DiskFull(); full != nil || !db.NearlyFull() {
		return nil
	}
	return []string{fmt.Sprintf("the disk of %s is nearly full, and will reject records; set a retention, delete data or enlarge the volume", db.opts.Dir)}
}

// VolumeBytes returns the free space, without the reserve, and the size of the volume at the last
// probe. Both are 0 if they are unknown.
func (db *DB) VolumeBytes() (free, total int64) {
	if u := db.volume.Usage(); u.Total > 0 {
		return u.Free, u.Total
	}
	return 0, 0
}

// SpareBytes returns the largest write that AdmitInternal accepted at the last probe.
func (db *DB) SpareBytes() int64 { return max(0, db.volume.Usage().Spare/2) }

// sizeReserve tells the volume how large the database is.
func (db *DB) sizeReserve(m *pebble.Metrics) {
	db.volume.SetTableBytes(m.Total().TablesSize)
	db.volume.SetDatabaseBytes(int64(db.wal.DatabaseBytes(m)), db.values.Files.Total())
}

// WithReserve calls write, which changes files on the store's volume, and calls it again with more of
// the reserve released for as long as it fails for lack of space.
func (db *DB) WithReserve(write func() error) error { return db.volume.WithReserve(write) }

// shrinkWAL frees the space of the write-ahead log.
func (db *DB) shrinkWAL() error {
	err := db.wal.Shrink(db.flush)
	if err != nil && !errors.Is(err, storetype.ErrFailed) {
		return errors.Join(err, db.Failure())
	}
	return err
}

// DiskUsage returns the total and usable size of the directory's volume. It returns an error if the
// file system, such as an in-memory one, does not report them.
func (db *DB) DiskUsage() (totalBytes, usableBytes uint64, err error) {
	u, err := db.opts.FS.GetDiskUsage(db.opts.Dir)
	return u.TotalBytes, u.AvailBytes, err
}
