package share

import (
	"errors"
	"sort"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// windowBytes is the size at which a window takes no further batch, before and after decompression.
	windowBytes = 256 << 10
	// decompressedBytesMax limits one batch, as it does for a consumer.
	decompressedBytesMax = 1 << 30
)

// logReader implements queue.Log. It keeps two windows of decoded records, so that copying a released
// record does not evict the records at the cursor.
type logReader struct {
	records      *store.Partition
	fetch        store.Fetch
	decompressor *recordbatch.Decompressor // created on first use
	windows      [2]window                 // the more recently used one first

	// With deferErrors, Read reports no progress instead of an error, and sets deferred.
	deferErrors bool
	deferred    error
}

var _ queue.Log = (*logReader)(nil)

// window holds the deliverable records with offsets in [from, to).
type window struct {
	from, to base.Offset
	records  []queue.Record
}

func (w *window) contains(offset base.Offset) bool { return w.from <= offset && offset < w.to }

func (l *logReader) setCommitted(committed bool) {
	if l.fetch.Committed != committed {
		l.fetch.Committed = committed
		l.release()
	}
}

// release frees the reader's memory.
func (l *logReader) release() {
	l.fetch, l.decompressor, l.windows = store.Fetch{Committed: l.fetch.Committed}, nil, [2]window{}
}

func (l *logReader) hasRecords() bool { return len(l.windows[0].records) > 0 }

// Bounds implements queue.Log.
func (l *logReader) Bounds() (start, end base.Offset) {
	if l.fetch.Committed {
		return l.records.LogStart(), l.records.LastStable()
	}
	return l.records.LogStart(), l.records.HighWatermark()
}

// Read implements queue.Log.
func (l *logReader) Read(from base.Offset, fn func(r *queue.Record) bool) (base.Offset, error) {
	w := &l.windows[0]
	if !w.contains(from) {
		l.windows[0], l.windows[1] = l.windows[1], l.windows[0]
	}
	if !w.contains(from) {
		if err := l.fill(w, from); err != nil && l.deferErrors {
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

// fill reads the window that contains from. It is empty at the end of the log, and after an error.
func (l *logReader) fill(w *window, from base.Offset) error {
	*w = window{from, from, w.records[:0]}
	f := &l.fetch
	err := l.records.Read(f, from, windowBytes)
	if len(f.Batches) == 0 {
		var outside *store.OffsetOutOfRangeError
		switch {
		case l.records.Leaving():
			return store.ErrPartitionDropped
		case errors.As(err, &outside):
			w.to = max(from, outside.LogStart)
		case err != nil:
			return err
		case f.Committed: // compaction has removed everything up to the end
			w.to = max(from, f.LastStable)
		default:
			w.to = max(from, f.HighWatermark)
		}
		return nil
	}
	// An error after the first batch recurs when a window begins there.
	for i, size := 0, 0; i < len(f.Batches) && size < windowBytes; i++ {
		n, err := l.decode(w, f.Batches[i])
		if err != nil && i == 0 {
			return &store.CorruptBatchError{Partition: l.records.ID(), Offset: from, Cause: err}
		} else if err != nil {
			break
		}
		size += n
	}
	return nil
}

// decode extends a window by a batch, and returns the size of the batch's records.
func (l *logReader) decode(w *window, batch []byte) (size int, err error) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return 0, err
	}
	if !h.IsControl() && !l.fetch.IsAborted(&h) {
		if h.Codec() != recordbatch.None {
			if l.decompressor == nil {
				l.decompressor = recordbatch.NewDecompressor(decompressedBytesMax)
			}
			defer l.decompressor.Detach() // deliveries alias its buffer
		}
		var it recordbatch.Iterator
		if err := it.Reset(batch, l.decompressor); err != nil {
			return 0, err
		}
		records := w.records
		for size = it.Bytes(); it.Next(); {
			records = append(records, queue.Record{Record: *it.Record(), LeaderEpoch: h.LeaderEpoch})
		}
		if err := it.Err(); err != nil {
			return 0, err
		}
		w.records = records
	}
	w.from, w.to = min(w.from, h.BaseOffset), max(w.to, h.NextOffset())
	return size, nil
}
