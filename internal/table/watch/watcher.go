package watch

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Event is the kind of a result of Watcher.Next.
type Event int

const (
	// Changed comes with the next record of the key range.
	Changed Event = iota + 1
	// Advanced means that the cursors may have moved past other records. It occurs at most once a second.
	Advanced
	// Reached occurs once, when the cursors have reached the ends that were passed to Start.
	Reached
)

// Watcher receives the committed records of a key range, in offset order within each partition. It is not
// safe for concurrent use.
type Watcher struct {
	table *watchedTable
	wake  chan struct{} // capacity 1; never closed

	// Guarded by Hub.mu.
	feed  *feed // nil before Start
	keys  storetype.KeyRange
	node  *rangeNode
	parts []watcherPartition
	err   error // to return after the queue; the watcher has left the feed

	queue      []*entry
	queueBytes int
	inQueues   *list.Element // in Hub.queues; nil if the queue is empty

	lag lagState

	ends       []base.Offset // nil after Reached
	endsPassed int           // the partitions below it have reached their ends

	omitsAdvanced bool
	progressDue   bool
	lastProgress  time.Time
}

// watcherPartition is a watcher's state in one partition.
type watcherPartition struct {
	// Cursor is where the watcher's own reads have ended. Unless lagging is set, the feed queues the
	// records from there on. Invariant: a lagging cursor is below the feed's.
	Cursor
	lagging bool
	// queued counts the partition's records in the queue. While there are any, those below taken have
	// been returned.
	queued int32
	taken  base.Offset
	// logStart is the log start offset that the watcher's caller has accounted for.
	logStart base.Offset
}

// OmitAdvanced spares a caller without a position the event Advanced. It must precede Start.
func (w *Watcher) OmitAdvanced() { w.omitsAdvanced = true }

// Start begins to deliver the records of a key range from the given offsets, one for each partition. The
// watcher fails with ErrBehind once a log start offset is above that in logStarts. ends holds the offsets for Reached, or
// is nil. Start retains keys and ends.
func (w *Watcher) Start(keys storetype.KeyRange, from, logStarts, ends []base.Offset) error {
	t, h := w.table, w.table.hub
	if len(from) != len(t.Partitions) {
		return fmt.Errorf("leat: topic %q has gained partitions", t.Name)
	}
	if err := h.Begin(context.Background()); err != nil {
		return err
	}
	defer h.End()
	h.mu.Lock()
	defer h.mu.Unlock()
	if t.feed == nil {
		atLeast := from
		if ends != nil {
			atLeast = ends
		}
		// Opening a partition may read the disk, which must not delay other tables.
		h.mu.Unlock()
		f, err := newFeed(t, atLeast)
		h.mu.Lock()
		if err != nil {
			return err
		}
		if t.feed != nil {
			f.closeReaders()
		} else if err := h.start(&f.running, f.run); err != nil {
			f.closeReaders()
			return err
		} else {
			t.feed = f
		}
	}
	w.feed, w.keys, w.ends, w.parts = t.feed, keys, ends, make([]watcherPartition, len(from))
	w.feed.addLocked(w)
	for n, at := range from {
		w.seekLocked(int32(n), at)
		w.parts[n].logStart = logStarts[n]
		if logStarts[n] < w.feed.parts[n].logStart {
			return ErrBehind
		}
	}
	return nil
}

// Extend raises a partition's end, unless Reached has occurred.
func (w *Watcher) Extend(partition int32, end base.Offset) {
	w.table.hub.mu.Lock()
	defer w.table.hub.mu.Unlock()
	if w.ends != nil && end > w.ends[partition] {
		w.ends[partition], w.endsPassed = end, min(w.endsPassed, int(partition))
	}
}

// Next blocks until the next event. The record of Changed is shared and must not be modified. The error is
// that of ctx, Options.Closing, Options.Begin or Table.Err, or else ErrBehind or a *ReadError.
func (w *Watcher) Next(ctx context.Context) (Event, *Record, error) {
	h := w.table.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	defer h.trimLocked() // only now, so that catching up yields a record however large it is
	for {
		if err := cmp.Or(ctx.Err(), context.Cause(h.Closing)); err != nil {
			return 0, nil, err
		}
		more := false
		switch {
		case w.err != nil:
		case w.reachedLocked():
			return Reached, nil, nil
		case w.advancedLocked():
			return Advanced, nil, nil
		default:
			more = w.catchUpLocked(ctx)
		}
		switch {
		case len(w.queue) > 0:
			return Changed, &w.popLocked().Record, nil
		case w.err != nil:
			return 0, nil, w.err
		case !more:
			h.mu.Unlock()
			select {
			case <-w.wake:
			case <-ctx.Done():
			case <-w.feed.running.done: // the Log is closing, or the watcher has failed
			}
			h.mu.Lock()
		}
	}
}

// Cursors calls fn with the cursor of each partition. Next has returned every record of the key range
// below it. fn must not call the Watcher.
func (w *Watcher) Cursors(fn func(partition int32, c Cursor)) {
	w.table.hub.mu.Lock()
	defer w.table.hub.mu.Unlock()
	for n := range w.parts {
		fn(int32(n), w.cursorLocked(n))
	}
}

// Close releases the watcher. The last one of a table waits for the table's goroutines.
func (w *Watcher) Close() {
	t, h := w.table, w.table.hub
	h.mu.Lock()
	if w.feed != nil {
		w.feed.removeLocked(w)
		w.dropQueueLocked()
	}
	feedEnded := w.feed != nil && w.feed != t.feed
	h.metrics.Watchers--
	t.watchers--
	last := t.watchers == 0
	if last {
		delete(h.tables, t.key())
	}
	h.mu.Unlock()
	w.lag.closeReaders()
	if feedEnded {
		w.feed.running.stop()
	}
	if last {
		t.monitoring.stop()
	}
}

func (w *Watcher) cursorLocked(partition int) Cursor {
	p := &w.parts[partition]
	if p.queued > 0 {
		return Cursor{Next: p.taken}
	}
	c := p.Cursor
	if !p.lagging && w.err == nil {
		c.advance(w.feed.parts[partition].Cursor)
	}
	return c
}

// reachedLocked reports whether Reached is due. If not, it has the feed wake the watcher when that may change.
func (w *Watcher) reachedLocked() bool {
	if w.ends == nil {
		return false
	}
	for ; w.endsPassed < len(w.ends); w.endsPassed++ {
		if n := w.endsPassed; w.cursorLocked(n).Next < w.ends[n] {
			p := &w.feed.parts[n]
			if p.awaiting == nil {
				p.awaiting = make(map[*Watcher]struct{})
			}
			p.awaiting[w] = struct{}{}
			return false
		}
	}
	w.ends = nil
	return true
}

// advancedLocked reports whether Advanced is due.
func (w *Watcher) advancedLocked() bool {
	if !w.progressDue {
		return false
	}
	w.progressDue = false
	early := time.Since(w.lastProgress) < progressInterval
	if early || len(w.queue) > 0 { // the cursors are not final
		w.feed.oweProgressLocked()
	}
	if !early {
		w.lastProgress = time.Now()
	}
	return !early
}

// seekLocked makes a partition's records from an offset on follow those in the queue.
func (w *Watcher) seekLocked(partition int32, at base.Offset) {
	p := &w.parts[partition]
	p.Next = at
	if p.Seen > at {
		p.Seen, p.Sum = 0, 0
	}
	lagging := at < w.feed.parts[partition].Next
	if lagging && !p.lagging {
		w.lag.partitions = append(w.lag.partitions, partition)
	} else if !lagging && p.lagging {
		i := slices.Index(w.lag.partitions, partition)
		w.lag.partitions = slices.Delete(w.lag.partitions, i, i+1)
	}
	p.lagging = lagging
}

func (w *Watcher) failLocked(err error) {
	w.err = cmp.Or(w.err, err)
	w.feed.removeLocked(w)
	base.Signal(w.wake)
}

func (w *Watcher) pushLocked(e *entry) {
	h, p := w.table.hub, &w.parts[e.Partition]
	if w.inQueues == nil {
		w.inQueues = h.queues.PushBack(w)
	}
	p.queued++
	if p.queued == 1 {
		p.taken = e.Offset
	}
	e.queues++
	if e.queues == 1 {
		h.metrics.BufferedBytes += int64(e.bytes)
	}
	h.metrics.BufferedBytes += slotBytes
	w.queue, w.queueBytes = append(w.queue, e), w.queueBytes+e.bytes
}

func (w *Watcher) popLocked() *entry {
	h, e := w.table.hub, w.queue[0]
	w.queue[0] = nil
	w.queue, w.queueBytes = w.queue[1:], w.queueBytes-e.bytes
	h.metrics.BufferedBytes -= slotBytes
	e.queues--
	if e.queues == 0 {
		h.metrics.BufferedBytes -= int64(e.bytes)
	}
	p := &w.parts[e.Partition]
	p.queued, p.taken = p.queued-1, e.Offset+1
	w.lag.ahead--
	if len(w.queue) > 0 {
		h.queues.MoveToBack(w.inQueues)
	} else {
		h.queues.Remove(w.inQueues)
		w.queue, w.inQueues = nil, nil
	}
	return e
}

// dropQueueLocked empties the queue. Its records are read again.
func (w *Watcher) dropQueueLocked() {
	for n := range w.parts {
		if p := &w.parts[n]; p.queued > 0 {
			w.seekLocked(int32(n), p.taken)
		}
	}
	for len(w.queue) > 0 {
		w.popLocked()
	}
	base.Signal(w.wake)
}
