package db

import (
	"sync"
	"time"

	"github.com/leatlog/leat/internal/store/kv"
)

// retiredFor is the interval at which the retired snapshot is closed.
const retiredFor = 10 * time.Millisecond

// retiredSnapshot keeps the oldest snapshot of the closed views open for a moment, so that closing a view never
// waits for the disk. Closing Pebble's oldest snapshot waits for the manifest, which may be in an fsync. Closing any
// other snapshot does not.
type retiredSnapshot struct {
	mu        sync.Mutex // never held while waiting for the manifest
	snapshot  *kv.Snapshot
	serial    uint64 // see newSnapshot
	scheduled bool   // closeRetiredLater is due or running
}

// Retire closes the snapshot of a RowView or of newSnapshot, now or soon.
func (db *DB) Retire(snapshot *kv.Snapshot, serial uint64) error {
	r := &db.retired
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.snapshot == nil || serial < r.serial {
		snapshot, r.snapshot, r.serial = r.snapshot, snapshot, serial
	}
	if !r.scheduled {
		r.scheduled = true
		time.AfterFunc(retiredFor, db.closeRetiredLater)
	}
	if snapshot == nil {
		return nil
	}
	return snapshot.Close()
}

func (db *DB) closeRetiredLater() {
	if db.BeginRead() != nil {
		return // Close closes the snapshot
	}
	defer db.EndRead()
	db.CloseRetired()
	r := &db.retired
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scheduled = r.snapshot != nil
	if r.scheduled {
		time.AfterFunc(retiredFor, db.closeRetiredLater)
	}
}

// CloseRetired closes the retired snapshot, so that it retains no data. It may wait for the disk.
func (db *DB) CloseRetired() {
	r := &db.retired
	r.mu.Lock()
	snapshot := r.snapshot
	r.snapshot = nil
	r.mu.Unlock()
	if snapshot != nil {
		var err error // FailOnPanic reports it, and Close returns no other
		defer db.FailOnPanic("closing a view", &err)
		err = snapshot.Close()
	}
}
