package store

import (
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base/openfiles"
)

// hungAfter is how long writes may wait before the disk counts as hung, as in a cluster.
const hungAfter = 2500 * time.Millisecond

// WritesStalled returns how long durable writes have been waiting without one of them ending, in real time. A
// measurement of the free space counts as a write.
func (s *Store) WritesStalled() time.Duration {
	return max(s.committer.writes[mainLane].Stalled(), s.committer.writes[passingLane].Stalled(), s.volume.Stalled())
}

// StallAlerts returns an alert while the disk hangs.
func (s *Store) StallAlerts() []string {
	if s.WritesStalled() < hungAfter {
		return nil
	}
	return []string{fmt.Sprintf("no write to %s has completed for more than %v; check the disk and the limit on open files", s.opts.Dir, hungAfter)}
}

// DiskAlerts reports a disk that hangs, is full or has failed, and the corruption found since Open.
func (s *Store) DiskAlerts() []string {
	alerts := s.StallAlerts()
	if s.Full() {
		alerts = append(alerts, fmt.Sprintf("the disk of %s is full, so records are rejected; free space or delete data", s.opts.Dir))
	}
	if err := s.Failure(); err != nil {
		alerts = append(alerts, fmt.Sprintf("writes to %s have stopped: %v", s.opts.Dir, err))
	}
	if d := s.damages.first(); d != nil {
		alert := fmt.Sprintf("corrupt data was found in %s since it was opened; check the disk: %v", s.opts.Dir, d.Err)
		switch {
		case s.salvageDue() != nil:
			alert += "; reopen the Log, which then salvages the file"
		case !strings.Contains(alert, salvageRemedy):
			alert += "; " + salvageRemedy
		}
		alerts = append(alerts, alert)
	}
	return alerts
}

// descriptorsError describes a lack of file descriptors.
func (s *Store) descriptorsError() error {
	return fmt.Errorf("files in %s cannot be opened; check the limit on open files", s.opts.Dir)
}

// Files returns the Waiter with which the store opens files.
func (s *Store) Files() *openfiles.Waiter { return s.files }
