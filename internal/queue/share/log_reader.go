package share

import (
	"context"
	"errors"
	"sort"
	"unsafe"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// readBytes is the size at which a read takes no further batch, before and after decompression.
	readBytes = 256 << 10
	// peekBytes replaces it for a description, which mostly needs one record.
	peekBytes = 64 << 10
	// chunkBytes is the largest allocation that the small records of a window share.
	chunkBytes = 64 << 10
	// recordBytes is the size of a decoded record, without its contents.
	recordBytes = int(unsafe.Sizeof(queue.Record{}))
)

// logReader reads the records for a partitionLog. It keeps two windows of decoded records, so that copying a released
// record does not evict the records at the cursor.
type logReader struct {
	ctx       context.Context // ends the wait for a download
	records   *store.Partition
	budget    *readAhead
	committed bool
	slots     [2]slot
	recent    int // the index of the more recently used slot
	expected  int // the number of records in the next window, judging by the last

	// With peeks, Read keeps no records, and those that it passes on are valid only during the call.
	peeks bool
	// With deferErrors, Read reports no progress instead of an error, and sets deferred.
	deferErrors bool
	deferred    error
}

// window holds the deliverable records with offsets in [from, to). It owns their bytes, and is immutable until it is replaced.
type window struct {
	from, to base.Offset
	records  []queue.Record
	bytes    int // its size in memory
}

func (l *logReader) setCommitted(committed bool) {
	if l.committed != committed {
		l.committed = committed
		l.release()
	}
}

// deferring runs fn with deferErrors, and returns the deferred error.
func (l *logReader) deferring(fn func()) error {
	l.deferErrors = true
	fn()
	err := l.deferred
	l.deferErrors, l.deferred = false, nil
	return err
}

// release frees the reader's memory.
func (l *logReader) release() {
	for i := range l.slots {
		l.budget.release(&l.slots[i])
	}
}

func (l *logReader) hasRecords() bool {
	w := l.slots[l.recent].window.Load()
	return w != nil && len(w.records) > 0
}

// hasTieredRecords reports whether the recent window has records that are known to be in tiered storage.
func (l *logReader) hasTieredRecords() bool {
	w := l.slots[l.recent].window.Load()
	if w == nil {
		return false
	}
	_, tiered, err := l.records.RemoteTime(w.from)
	return err == nil && tiered
}

// Bounds implements queue.Log.
func (l *logReader) Bounds() (start, end base.Offset) {
	return l.records.LogStart(), l.records.ReadableEnd(l.committed)
}

// RecordsFrom implements queue.Log.
func (l *logReader) RecordsFrom() base.Offset { return l.records.RecordsFrom() }

// Read implements queue.Log.
func (l *logReader) Read(from base.Offset, fn func(r *queue.Record) bool) (next base.Offset, err error) {
	w := l.find(from)
	if w == nil && l.peeks {
		// A description must not depend on the bucket, so a tiered batch appears as one record without contents.
		if ms, remote, err := l.records.RemoteTime(from); err != nil || remote {
			if err == nil && fn(&queue.Record{Record: recordbatch.Record{Offset: from, Timestamp: ms}}) {
				from++
			}
			return from, err
		}
		_, next, err = l.scan(from, peekBytes, 0, fn)
		return next, err
	}
	if w == nil {
		w, err = l.fill(from, nil)
		if err != nil && l.deferErrors {
			l.deferred = err
			return from, nil
		} else if err != nil {
			return from, err
		}
	}
	first := sort.Search(len(w.records), func(i int) bool { return w.records[i].Offset >= from })
	for i := first; i < len(w.records); i++ {
		if r := &w.records[i]; !fn(r) {
			return r.Offset, nil
		}
	}
	return w.to, nil
}

// prefetch decodes the next window, unless n records from an offset are already decoded. It does not wait for a download.
func (l *logReader) prefetch(from base.Offset, n int) {
	next := from
	if w := l.find(from); w != nil {
		next = w.to
	}
	_, end := l.Bounds()
	needed := next < end && next-from < base.Offset(n) && l.find(next) == nil
	if !needed || l.budget.isScarce() { // it could then evict a window whose records are needed sooner
		return
	}
	// Read cannot reuse the records of the window that it replaces, because it may be called from the loop over them.
	var spare []queue.Record
	if replaced := l.slots[1-l.recent].window.Load(); replaced != nil {
		spare = replaced.records[:0]
	}
	_ = l.deferring(func() { _, _ = l.fill(next, spare) }) // the Read that needs these records reports the error
}

// find returns the window that contains an offset, or nil.
func (l *logReader) find(offset base.Offset) *window {
	for _, i := range [...]int{l.recent, 1 - l.recent} {
		if w := l.slots[i].window.Load(); w != nil && w.from <= offset && offset < w.to {
			l.recent = i
			return w
		}
	}
	return nil
}

// fill replaces the less recently used window with the one that contains from, which is empty at the end of the
// log. It exceeds its share of the budget by at most a record. It appends the records to spare, unless that is nil.
func (l *logReader) fill(from base.Offset, spare []queue.Record) (w *window, err error) {
	l.recent = 1 - l.recent
	s := &l.slots[l.recent]
	limit := l.budget.reserve(s)
	w = &window{records: spare}
	var chunk []byte
	w.from, w.to, err = l.scan(from, min(readBytes, limit), limit, func(r *queue.Record) bool {
		if w.records == nil { // only now, so that readers that wait for the disk have none
			w.records = make([]queue.Record, 0, min(l.expected, limit/recordBytes))
		}
		if n := len(w.records); n > 0 && w.records[n-1].Offset >= from && w.bytes+n*recordBytes >= limit {
			return false
		}
		if size := r.Size(); size > cap(chunk)-len(chunk) {
			// Whole records of this size, so that equal ones waste nothing.
			chunk = make([]byte, 0, size*max(1, min(chunkBytes, w.bytes/4)/size))
			w.bytes += cap(chunk)
		}
		w.records = append(w.records, *r)
		chunk = w.records[len(w.records)-1].MoveTo(chunk)
		return true
	})
	if err != nil {
		return nil, err
	}
	if n := len(w.records); n > 0 {
		l.expected = n + n/32
	}
	if n := len(w.records); cap(w.records) > n+n/8 {
		w.records = append([]queue.Record(nil), w.records...)
	}
	clear(w.records[len(w.records):cap(w.records)]) // they would keep the bytes of an earlier window
	w.bytes += cap(w.records) * recordBytes
	l.budget.store(s, w)
	return w, nil
}

// scan is Read without a window. It reads about maxBytes, and the records are valid only during the call of fn.
// It starts at first, which is the start of the batch at from if that takes at most wholeBytes in memory.
func (l *logReader) scan(from base.Offset, maxBytes, wholeBytes int, fn func(r *queue.Record) bool) (first, next base.Offset, err error) {
	f := storetype.Fetch{Committed: l.committed}
	if l.deferErrors {
		err = l.records.Read(&f, from, maxBytes)
	} else { // the step needs a record that it has delivered before
		err = l.records.ReadWait(l.ctx, &f, from, maxBytes)
	}
	if len(f.Batches) == 0 {
		next, err = l.skip(&f, from, err)
		return from, next, err
	}
	var d *recordbatch.Decompressor
	var it recordbatch.Iterator
	var r queue.Record
	first, next = from, from
	for i, size := 0, 0; i < len(f.Batches) && size < maxBytes; i++ {
		h, err := recordbatch.ParseHeader(f.Batches[i])
		if err == nil && !h.IsControl() && !f.IsAborted(&h) {
			if d == nil && h.Codec() != recordbatch.None {
				d = l.budget.borrowDecompressor()
				defer l.budget.returnDecompressor(d)
			}
			err = it.Reset(f.Batches[i], d)
			size += it.Bytes()
			if i == 0 && size+it.Left()*recordBytes <= wholeBytes {
				first = min(first, h.BaseOffset) // records are released in any order
			}
			for err == nil && it.Next() {
				r.Record, r.LeaderEpoch = *it.Record(), h.LeaderEpoch
				if r.Offset < first {
					continue
				} else if !fn(&r) {
					return first, r.Offset, nil
				}
				next = max(next, r.Offset+1)
			}
			err = it.Err()
		}
		if err != nil && next == from {
			return from, from, &storetype.CorruptBatchError{Partition: l.records.ID(), Offset: from, Cause: err}
		} else if err != nil {
			break // the error recurs when a read begins there
		}
		next = max(next, h.NextOffset())
	}
	return first, next, nil
}

// skip returns the offset at which to continue after a read that has returned no batch, and err.
func (l *logReader) skip(f *storetype.Fetch, from base.Offset, err error) (base.Offset, error) {
	var outside *storetype.OffsetOutOfRangeError
	switch {
	case l.records.Leaving():
		return from, storetype.ErrPartitionDropped
	case errors.As(err, &outside):
		return max(from, outside.LogStart), nil
	case err != nil:
		return from, err
	case f.Committed: // compaction has removed everything up to the end
		return max(from, f.LastStable), nil
	}
	return max(from, f.HighWatermark), nil
}
