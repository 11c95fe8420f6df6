package store

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// roundFlushes is the number of flushes that start a round. A read may have to look into that many
	// more sstables.
	roundFlushes = 64
	// roundInterval is the longest time that a compaction waits for a round.
	roundInterval = 5 * time.Minute
	// manualFailuresMax is how many compactions may fail for lack of space while a manual one waits.
	manualFailuresMax = 3
)

// compactionRounds makes the compactions of a fragmented store wait until several memtables are in L0, so
// that a merge sorts their batches together; see blobMerger. A round then runs compactions until none is
// left. Pebble's threshold for L0 would do the same, but cannot change while the database is open.
type compactionRounds struct {
	flushesMax int64
	wake       func() // makes the scheduler call admit; does not block

	mu      sync.Mutex                     // taken under Pebble's locks, so its holder must not call Pebble
	paused  bool                           // between rounds
	flushes int64                          // since the last round
	manual  map[*manualCompaction]struct{} // calls of Store.compact in progress
	timer   *time.Timer                    // runs while a compaction waits for a round
}

// admit reports whether a compaction may start, given whether one is waiting and whether any is running.
func (r *compactionRounds) admit(fragmented, waiting, running bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !fragmented || len(r.manual) > 0:
		r.startLocked()
	case !r.paused && !waiting && !running:
		r.paused, r.flushes = true, 0
	case r.paused && waiting && r.timer == nil:
		r.timer = time.AfterFunc(roundInterval, r.start)
	}
	return waiting && !r.paused
}

// flushed counts a flush or an ingestion.
func (r *compactionRounds) flushed() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.flushes++; r.paused && r.flushes >= r.flushesMax {
		r.startLocked()
	}
}

// start starts a round, unless one is in progress.
func (r *compactionRounds) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.startLocked()
}

func (r *compactionRounds) startLocked() {
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	if r.paused {
		r.paused = false
		r.wake()
	}
}

// manualCompaction is a call of Store.compact.
type manualCompaction struct {
	cancel   context.CancelCauseFunc
	failures int
}

// addManual registers a call until remove is called.
func (r *compactionRounds) addManual(cancel context.CancelCauseFunc) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.manual == nil {
		r.manual = make(map[*manualCompaction]struct{})
	}
	m := &manualCompaction{cancel: cancel}
	r.manual[m] = struct{}{}
	r.startLocked()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.manual, m)
		r.startLocked()
	}
}

// lackedSpace records a compaction that has failed for lack of space, and ends the manual ones that have
// waited for too many of those. Pebble would repeat an automatic one forever, while their callers may be
// needed to free the space.
func (r *compactionRounds) lackedSpace(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for m := range r.manual {
		if m.failures++; m.failures == manualFailuresMax {
			m.cancel(err)
		}
	}
}

// compact compacts the keys from one key to another, inclusive. Pebble runs a manual compaction only after
// the automatic ones, so a round lasts as long as the call.
func (s *Store) compact(ctx context.Context, from, to []byte) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer s.rounds.addManual(cancel)()
	err := s.db.Compact(waiting, from, to, false)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return context.Cause(waiting)
	}
	return err
}

// Settle waits until no flush or compaction is running or ready to start, and the statistics of all
// sstables are loaded. Measurements use it to model a disk that keeps up with the writes.
func (s *Store) Settle() error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	for ; s.diskErr() == nil; time.Sleep(100 * time.Microsecond) {
		if s.compactions.running.Load() > 0 { // Metrics is expensive, and delays the compaction
			time.Sleep(time.Millisecond)
			continue
		}
		if m := s.db.Metrics(); m.Flush.NumInProgress > 0 || m.Compact.NumInProgress > 0 || !m.Table.InitialStatsCollectionComplete {
			continue
		}
		if waiting, _ := s.compactions.db.GetWaitingCompaction(); !waiting && s.compactions.running.Load() == 0 {
			break
		}
	}
	return s.diskErr()
}
