package db

import (
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base/openfiles"
)

// hungAfter is how long writes may wait before the disk counts as hung, as in a cluster.
const hungAfter = 2500 * time.Millisecond

// WritesStalled returns how long durable writes have been waiting without one of them ending, in real time. A
// measurement of the free space counts as a write.
func (db *DB) WritesStalled() time.Duration {
	return max(db.writes[0].Stalled(), db.writes[1].Stalled(), db.volume.Stalled())
}

// StallAlerts returns an alert while the disk hangs.
func (db *DB) StallAlerts() []string {
	if db.WritesStalled() < hungAfter {
		return nil
	}
	return []string{fmt.Sprintf("no write to %s has completed for more than %v; check the disk and the limit on open files", db.opts.Dir, hungAfter)}
}

// DiskAlerts reports a disk that hangs, is full or has failed, and the corruption found since Open.
func (db *DB) DiskAlerts() []string {
	alerts := db.StallAlerts()
	if db.Full() {
		alerts = append(alerts, fmt.Sprintf("the disk of %s is full, so records are rejected; free space or delete data", db.opts.Dir))
	}
	if err := db.Failure(); err != nil {
		alerts = append(alerts, fmt.Sprintf("writes to %s have stopped: %v", db.opts.Dir, err))
	}
	if d := db.damages.first(); d != nil {
		alert := fmt.Sprintf("corrupt data was found in %s since it was opened; check the disk: %v", db.opts.Dir, d.Err)
		switch {
		case db.salvageDue() != nil:
			alert += "; reopen the Log, which then salvages the file"
		case !errors.Is(d.Err, ErrAcceptLoss):
			alert += "; " + ErrAcceptLoss.Error()
		}
		alerts = append(alerts, alert)
	}
	return alerts
}

// descriptorsError describes a lack of file descriptors.
func (db *DB) descriptorsError() error {
	return fmt.Errorf("files in %s cannot be opened; check the limit on open files", db.opts.Dir)
}

// Files returns the Waiter with which the store opens files.
func (db *DB) Files() *openfiles.Waiter { return db.files }
