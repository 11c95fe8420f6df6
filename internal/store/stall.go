package store

import (
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/openfiles"
)

// hungAfter is how long writes may wait before the disk counts as hung, as in a cluster.
const hungAfter = 2500 * time.Millisecond

// WritesStalled returns how long durable writes have been waiting without one of them ending, in real time. A
// measurement of the free space counts as a write.
func (s *Store) WritesStalled() time.Duration {
	return max(s.committer.writes.Stalled(), s.volume.Stalled())
}

// StallAlerts returns an alert while the disk hangs.
func (s *Store) StallAlerts() []string {
	if s.WritesStalled() < hungAfter {
		return nil
	}
	return []string{fmt.Sprintf("no write to %s has completed for more than %v; check the disk and the limit on open files", s.opts.Dir, hungAfter)}
}

// descriptorsError describes a lack of file descriptors.
func (s *Store) descriptorsError() error {
	return fmt.Errorf("files in %s cannot be opened; check the limit on open files", s.opts.Dir)
}

// Files returns the Waiter with which the store opens files.
func (s *Store) Files() *openfiles.Waiter { return s.files }
