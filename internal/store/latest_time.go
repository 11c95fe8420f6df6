package store

import (
	"cmp"
	"math"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/layout"
)

// latestTime caches the maximum timestamp of a partition's records. It is recomputed on demand
// after records are removed. Partition.mu guards all fields except scanMu.
type latestTime struct {
	scanMu   sync.Mutex // held during a scan; acquired before Partition.mu
	ms       int64      // -1: no records
	known    bool
	removals int   // number of invalidations
	appended int64 // maximum timestamp appended since the scan began
}

func (l *latestTime) append(ms int64) {
	l.ms, l.appended = max(l.ms, ms), max(l.appended, ms)
	l.known = l.known && l.ms >= 0 // a negative maximum is ambiguous with -1, so rescan
}

func (l *latestTime) forget() {
	l.known = false
	l.removals++
}

// MaxTimestamp returns the maximum timestamp (ms) of the stored records, or -1. If they cannot be
// read, it returns the last known value.
func (p *Partition) MaxTimestamp() int64 {
	l := &p.latest
	p.mu.RLock()
	ms, known := l.ms, l.known
	p.mu.RUnlock()
	if known {
		return ms
	}
	l.scanMu.Lock()
	defer l.scanMu.Unlock()
	p.mu.Lock()
	if l.known {
		defer p.mu.Unlock()
		return l.ms
	}
	removals := l.removals
	l.appended = math.MinInt64
	p.mu.Unlock()
	latest, found := int64(-1), false
	err := p.scanTimes(func(t *timeScan) (err error) {
		latest, found, err = t.latest()
		return err
	})
	if err != nil {
		return ms
	}
	if !found {
		latest = -1
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if l.appended > math.MinInt64 && (!found || l.appended > latest) {
		latest = l.appended
	}
	if l.removals == removals {
		l.ms, l.known = latest, true
	}
	return latest
}

// latest returns the maximum timestamp of all records. found is false if there are none.
func (t *timeScan) latest() (ms int64, found bool, err error) {
	type block struct {
		first, last base.Offset
		bound       int64
	}
	var blocks []block
	for ok := t.holding(t.start); ok; {
		b := block{first: t.at}
		end := (t.at/timeBlock + 1) * timeBlock
		if !t.before(end) {
			break
		}
		b.last, b.bound = t.at, t.e.MaxTimestamp
		blocks = append(blocks, b)
		ok = t.from(end)
	}
	if t.err != nil {
		return 0, false, t.err
	}
	// Entries written by older versions repeat the maximum of earlier blocks, so break ties oldest
	// first.
	slices.SortStableFunc(blocks, func(a, b block) int { return cmp.Compare(b.bound, a.bound) })
	look := func() error {
		at, records, err := t.time()
		if err == nil && records && (!found || at > ms) {
			ms, found = at, true
		}
		return err
	}
	for _, b := range blocks {
		if found && b.bound <= ms {
			break
		}
		if !t.first(b.first, b.last, func(e *layout.IndexEntry) bool { return e.MaxTimestamp >= b.bound }) {
			return 0, false, t.err
		}
		if err := look(); err != nil {
			return 0, false, err
		}
		// The record that set the bound may have been removed; then any batch may have the maximum.
		for ok := t.before(b.last + 1); ok && t.at >= b.first && (!found || t.e.MaxTimestamp > ms); ok = t.prev() {
			if err := look(); err != nil {
				return 0, false, err
			}
		}
	}
	return ms, found, t.err
}
