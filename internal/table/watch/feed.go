package watch

import (
	"context"
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// Watchers learn that the feed has passed other keys at most every progressInterval. The interval grows to
// progressPerWatcher for each of them, which bounds the rate of these wakeups.
const (
	progressInterval   = time.Second
	progressPerWatcher = time.Millisecond
)

// feed reads the new records of a table for its live watchers.
type feed struct {
	table   *watchedTable
	running task
	wake    chan struct{} // capacity 1; never closed
	readers []engine.Reader

	// Guarded by Hub.mu. Only the feed's goroutine moves the cursors.
	parts        []feedPartition
	watchers     map[*Watcher]struct{}
	ranges       rangeTree
	progressOwed bool // a watcher's cursor has moved since the last announcement
}

type feedPartition struct {
	Cursor
	logStart base.Offset
	awaiting map[*Watcher]struct{} // to wake when the cursor moves
}

// newFeed opens a table's partitions at their ends, which are at least the given offsets.
func newFeed(t *watchedTable, atLeast []base.Offset) (*feed, error) {
	f := &feed{table: t, wake: make(chan struct{}, 1), parts: make([]feedPartition, len(t.Partitions)), watchers: make(map[*Watcher]struct{})}
	for n, p := range t.Partitions {
		r, err := p.Reader(f.wake, fetchBytes, true)
		if err != nil {
			f.closeReaders()
			return nil, &ReadError{Partition: int32(n), Err: err}
		}
		f.readers = append(f.readers, r)
		f.parts[n].Next, f.parts[n].logStart = max(atLeast[n], r.HighWatermark()), r.LogStart()
		if first, open := r.Unstable(); open {
			f.parts[n].Next = max(first, r.LogStart())
		}
	}
	return f, nil
}

func (f *feed) closeReaders() {
	for _, r := range f.readers {
		r.Close()
	}
}

// run reads until ctx ends.
func (f *feed) run(ctx context.Context) {
	defer f.closeReaders()
	defer f.table.Notify(f.wake)()
	h := f.table.hub
	var progress <-chan time.Time
	for {
		if f.readAll(ctx) {
			base.Signal(f.wake)
		}
		h.mu.Lock()
		if progress == nil && f.progressOwed {
			progress = time.After(max(progressInterval, time.Duration(len(f.watchers))*progressPerWatcher))
		}
		h.mu.Unlock()
		select {
		case <-f.wake:
		case <-progress:
			progress = nil
			f.announceProgress()
		case <-ctx.Done():
			return
		}
	}
}

// readAll reads each partition once, and reports whether there may be more.
func (f *feed) readAll(ctx context.Context) (more bool) {
	h := f.table.hub
	err := f.table.Err()
	if err == nil {
		err = h.Begin(ctx) // fails once the node has left its cluster
	}
	if err != nil {
		f.fail(ctx, 0, math.MaxInt64, err)
		return false
	}
	defer h.End()
	r := partitionRead{maxBytes: fetchBytes, visit: f.dispatch}
	for n := range f.parts {
		p := &f.parts[n]
		r.reader, r.partition, r.Cursor = f.readers[n], int32(n), p.Cursor
		if start := r.reader.LogStart(); start > p.logStart {
			f.noteTrim(n, start)
		}
		if !r.ready() {
			continue
		}
		more = true
		if err := h.read(ctx, h.feedDecoders, &r); err != nil {
			if !f.fail(ctx, n, r.Next, err) {
				return false
			}
			continue
		}
		h.mu.Lock()
		p.advance(r.Cursor)
		f.progressOwed = true
		for w := range p.awaiting {
			base.Signal(w.wake)
		}
		p.awaiting = nil
		h.mu.Unlock()
	}
	return more
}

// noteTrim ends the watchers whose callers may have rows below a partition's new log start offset.
func (f *feed) noteTrim(partition int, logStart base.Offset) {
	f.table.hub.mu.Lock()
	defer f.table.hub.mu.Unlock()
	f.parts[partition].logStart = logStart
	for w := range f.watchers {
		if w.parts[partition].logStart < logStart {
			w.failLocked(ErrBehind)
		}
	}
}

// dispatch queues a record for the live watchers of its key.
func (f *feed) dispatch(r *Record) bool {
	h := f.table.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	f.parts[r.Partition].Next = r.Offset + 1
	var e *entry
	f.ranges.containing(r.Key, func(w *Watcher) {
		if p := &w.parts[r.Partition]; p.lagging || r.Offset < p.Next {
			return
		}
		if w.queueBytes >= h.BufferBytes/queueShare {
			f.table.overflowLocked()
			w.seekLocked(r.Partition, r.Offset)
			return
		}
		if e == nil {
			e = newEntry(r)
		}
		w.pushLocked(e)
		base.Signal(w.wake)
	})
	h.trimLocked()
	return true
}

// fail ends the watchers that need the record at an offset of a partition. The others started further on,
// where the feed continues. It reports whether there are any.
func (f *feed) fail(ctx context.Context, partition int, at base.Offset, err error) (continues bool) {
	if ctx.Err() != nil {
		return false
	}
	f.table.hub.mu.Lock()
	defer f.table.hub.mu.Unlock()
	next := base.Offset(math.MaxInt64)
	for w := range f.watchers {
		if own := w.parts[partition].Next; own > at {
			next = min(next, own)
		} else {
			w.failLocked(err)
		}
	}
	continues = len(f.watchers) > 0
	if continues {
		f.parts[partition].Next = next
	}
	return continues
}

// oweProgressLocked schedules announceProgress.
func (f *feed) oweProgressLocked() {
	if !f.progressOwed {
		f.progressOwed = true
		base.Signal(f.wake)
	}
}

func (f *feed) announceProgress() {
	f.table.hub.mu.Lock()
	defer f.table.hub.mu.Unlock()
	f.progressOwed = false
	for w := range f.watchers {
		if !w.omitsAdvanced {
			w.progressDue = true
			base.Signal(w.wake)
		}
	}
}

func (f *feed) addLocked(w *Watcher) {
	f.watchers[w] = struct{}{}
	w.node = f.ranges.insert(w.keys, w)
}

// removeLocked removes a watcher, if it is present. The feed ends with its last one.
func (f *feed) removeLocked(w *Watcher) {
	if _, ok := f.watchers[w]; !ok {
		return
	}
	delete(f.watchers, w)
	f.ranges.delete(w.node)
	for n := range f.parts {
		delete(f.parts[n].awaiting, w)
	}
	if len(f.watchers) == 0 {
		f.table.feed = nil
		f.running.cancel()
	}
}
