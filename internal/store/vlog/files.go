package vlog

import (
	"slices"
	"sync"
)

// Files tracks the files of a Log and their readers.
type Files struct {
	remove func(n uint64)

	mu      sync.Mutex
	sizes   map[uint64]int64 // of the files that may have live data
	bytes   int64            // total size, including files pending removal
	dropped int64            // the part of bytes that is pending removal
	current *Epoch
}

// Epoch is a period in which no file was dropped. Readers in this or an earlier epoch may
// still hold references to the file dropped at its end, so the file is deleted only when all of
// them are done.
type Epoch struct {
	holders int // readers, plus the previous epoch, plus Files for the current epoch
	gone    map[uint64]int64
	next    *Epoch
}

func (f *Files) begin() {
	f.sizes = make(map[uint64]int64)
	f.current = &Epoch{holders: 1}
}

// add records that a file has grown.
func (f *Files) add(n uint64, bytes int64) {
	f.mu.Lock()
	f.sizes[n] += bytes
	f.bytes += bytes
	f.mu.Unlock()
}

// Size returns the size of file n, or 0 if it was dropped or does not exist.
func (f *Files) Size(n uint64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sizes[n]
}

// Total returns the size of all files, including those pending removal.
func (f *Files) Total() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}

// Dropped returns the size of the files that are pending removal.
func (f *Files) Dropped() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dropped
}

// UpTo returns the file numbers up to last, in ascending order.
func (f *Files) UpTo(last uint64) (out []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for n := range f.sizes {
		if n <= last {
			out = append(out, n)
		}
	}
	slices.Sort(out)
	return out
}

// Hold pins all files that Pebble currently references until Release. Call it before creating the
// iterator or Pebble snapshot whose references will be followed.
func (f *Files) Hold() *Epoch {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.holders++
	return f.current
}

// Release ends a Hold, and deletes the dropped files that have no readers left. e may be nil.
func (f *Files) Release(e *Epoch) {
	f.mu.Lock()
	gone := f.releaseLocked(e)
	f.mu.Unlock()
	for _, n := range gone {
		f.remove(n)
	}
}

// releaseLocked returns the dropped files that have no readers left.
func (f *Files) releaseLocked(e *Epoch) (gone []uint64) {
	for ; e != nil; e = e.next {
		e.holders--
		if e.holders > 0 {
			break
		}
		for n, bytes := range e.gone {
			gone = append(gone, n)
			f.bytes, f.dropped = f.bytes-bytes, f.dropped-bytes
		}
	}
	return gone
}

// Drop deletes a file that Pebble no longer references, as soon as it has no readers.
func (f *Files) Drop(n uint64) {
	f.mu.Lock()
	size, ok := f.sizes[n]
	if !ok { // a concurrent Reclaim dropped it
		f.mu.Unlock()
		return
	}
	e := f.current
	e.gone = map[uint64]int64{n: size}
	delete(f.sizes, n)
	f.dropped += size
	e.next = &Epoch{holders: 2} // held by e and f
	f.current = e.next
	gone := f.releaseLocked(e)
	f.mu.Unlock()
	for _, n := range gone {
		f.remove(n)
	}
}
