package tuning

import (
	"context"
	"sync"
	"time"
)

const (
	// passFlushes is the number of flushes that start a pass. A read may have to look into that many
	// more sstables.
	passFlushes = 64
	// PassInterval is the longest time that a compaction waits for a pass.
	PassInterval = 5 * time.Minute
	// manualFailuresMax is how many compactions may fail and be retried while a manual one waits.
	manualFailuresMax = 3
)

// passes makes the compactions of a fragmented store wait until several memtables are in L0, so
// that a merge sorts their batches together; see BlobMerger. A pass then runs compactions until none is
// left. Pebble's threshold for L0 would do the same, but cannot change while the database is open.
type passes struct {
	flushesMax int64
	wake       func() // makes the scheduler call admit; does not block

	mu      sync.Mutex                     // taken under Pebble's locks, so its holder must not call Pebble
	paused  bool                           // between passes
	flushes int64                          // since the last pass
	manual  map[*manualCompaction]struct{} // calls of Scheduler.Compact in progress
	failed  error                          // see Fail
	timer   *time.Timer                    // runs while a compaction waits for a pass
}

// admit reports whether a compaction may start, given whether one is waiting and whether any is running.
func (p *passes) admit(fragmented, waiting, running bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !fragmented || len(p.manual) > 0:
		p.startLocked()
	case waiting && p.flushes == 0:
		// No flush has caused this compaction, so it belongs to the last pass. Pebble reports a compaction
		// as done before it picks the next one, and a call in between finds none waiting or running.
		p.startLocked()
	case !p.paused && !waiting && !running:
		p.paused, p.flushes = true, 0
	case p.paused && waiting && p.timer == nil:
		p.timer = time.AfterFunc(PassInterval, p.StartPass)
	}
	return waiting && !p.paused
}

// Flushed counts a flush or an ingestion.
func (p *passes) Flushed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flushes++
	if p.paused && p.flushes >= p.flushesMax {
		p.startLocked()
	}
}

// StartPass starts a pass, unless one is in progress.
func (p *passes) StartPass() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startLocked()
}

func (p *passes) startLocked() {
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	if p.paused {
		p.paused = false
		p.wake()
	}
}

// manualCompaction is a call of Scheduler.Compact.
type manualCompaction struct {
	cancel   context.CancelCauseFunc
	failures int
}

// addManual registers a call until remove is called.
func (p *passes) addManual(cancel context.CancelCauseFunc) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.manual == nil {
		p.manual = make(map[*manualCompaction]struct{})
	}
	m := &manualCompaction{cancel: cancel}
	p.manual[m] = struct{}{}
	p.startLocked()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.manual, m)
		p.startLocked()
	}
}

// Fail ends the manual compactions with an error, and lets no other start. It may be called under Pebble's locks.
func (p *passes) Fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = err
	for m := range p.manual {
		m.cancel(err)
	}
}

func (p *passes) failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failed
}

// retrying records a compaction that lacked space, and ends the manual ones that have waited for too many of
// those. Pebble would repeat it forever, while their callers may be needed to free space.
func (p *passes) retrying(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for m := range p.manual {
		m.failures++
		if m.failures == manualFailuresMax {
			m.cancel(err)
		}
	}
}
