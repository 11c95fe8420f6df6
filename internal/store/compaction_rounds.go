package store

import (
	"context"
	"sync"
	"time"
)

const (
	// roundFlushes is the number of flushes that start a round. A read may have to look into that many
	// more sstables.
	roundFlushes = 64
	// roundInterval is the longest time that a compaction waits for a round.
	roundInterval = 5 * time.Minute
)

// compactionRounds makes the compactions of a fragmented store wait until several memtables are in L0, so
// that a merge sorts their batches together; see blobMerger. A round then runs compactions until none is
// left. Pebble's threshold for L0 would do the same, but cannot change while the database is open.
type compactionRounds struct {
	flushesMax int64
	wake       func() // makes the scheduler call admit; does not block

	mu      sync.Mutex  // taken under Pebble's locks, so its holder must not call Pebble
	paused  bool        // between rounds
	flushes int64       // since the last round
	manual  int         // calls of Store.compact in progress
	timer   *time.Timer // runs while a compaction waits for a round
}

// admit reports whether a compaction may start, given whether one is waiting and whether any is running.
func (r *compactionRounds) admit(fragmented, waiting, running bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !fragmented || r.manual > 0:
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

func (r *compactionRounds) addManual(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.manual += n
	r.startLocked()
}

// compact compacts the keys from one key to another, inclusive. Pebble runs a manual compaction only after
// the automatic ones, so a round lasts as long as the call.
func (s *Store) compact(ctx context.Context, from, to []byte) error {
	s.rounds.addManual(1)
	defer s.rounds.addManual(-1)
	return s.db.Compact(ctx, from, to, false)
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
