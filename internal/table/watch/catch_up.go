package watch

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
)

// lagFetchBytesMin is the least that a lagging watcher reads at a time.
const lagFetchBytesMin = 32 << 10

// lagState is a watcher's state for the partitions in which it lags.
type lagState struct {
	partitions []int32 // in the order in which to read them
	// ahead is the number of queued records to return before the next read. Waiting for an empty queue
	// instead would let the live partitions starve the others.
	ahead int
	// readers holds those that wait for data. Only the watcher's goroutine uses it.
	readers map[int32]engine.Reader
}

func (l *lagState) closeReaders() {
	for _, r := range l.readers {
		r.Close()
	}
	l.readers = nil
}

// catchUpLocked reads the next lagging partition that has data, if it is time to. It releases Hub.mu
// meanwhile, and reports whether there was one.
func (w *Watcher) catchUpLocked(ctx context.Context) (more bool) {
	h, l := w.table.hub, &w.lag
	if l.ahead > 0 {
		return false
	}
	for tries := len(l.partitions); tries > 0 && len(l.partitions) > 0 && !more && w.err == nil; tries-- {
		n := l.partitions[0]
		l.partitions = append(l.partitions[1:], n)
		p := &w.parts[n]
		if p.queued > 0 { // dropping the queue during the read would move the cursor
			continue
		}
		r := partitionRead{partition: n, Cursor: p.Cursor}
		quota := h.BufferBytes / (queueShare + h.queues.Len())
		h.mu.Unlock()
		entries, ready, err := w.readLagging(ctx, &r, quota)
		h.mu.Lock()
		more = ready
		if err != nil {
			w.failLocked(err)
		}
		if !ready || w.err != nil {
			continue
		}
		for _, e := range entries {
			w.pushLocked(e)
		}
		p.Cursor = r.Cursor
		w.seekLocked(n, r.Next)
		w.feed.oweProgressLocked()
		// An open reader of a local partition is signaled for every write, even if the watcher never returns.
		// That of a remote one is already fetching the next records.
		if !p.lagging || w.table.Partitions[n].Opened() != nil {
			r.reader.Close()
			delete(l.readers, n)
		}
	}
	l.ahead = len(w.queue)
	return more
}

// readLagging returns the records of the key range from one read, up to about quota bytes.
func (w *Watcher) readLagging(ctx context.Context, r *partitionRead, quota int) (entries []*entry, ready bool, err error) {
	h, l := w.table.hub, &w.lag
	if err := h.Begin(ctx); err != nil {
		return nil, false, err
	}
	defer h.End()
	r.reader = l.readers[r.partition]
	if r.reader == nil {
		r.reader, err = w.table.Partitions[r.partition].Reader(w.wake, fetchBytes, true)
		if err != nil {
			return nil, false, r.failure(0, err)
		}
		if l.readers == nil {
			l.readers = make(map[int32]engine.Reader)
		}
		l.readers[r.partition] = r.reader
	}
	if !r.ready() {
		return nil, false, nil
	}
	r.maxBytes = min(max(quota, lagFetchBytesMin), fetchBytes)
	r.visit = func(record *Record) bool {
		if w.keys.Contains(record.Key) {
			e := newEntry(record)
			entries, quota = append(entries, e), quota-e.bytes-slotBytes
		}
		return quota > 0
	}
	err = h.read(ctx, h.lagDecoders, r)
	return entries, true, err
}
