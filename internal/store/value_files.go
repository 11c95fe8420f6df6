package store

import (
	"slices"
	"sync"
)

// valueFiles tracks the files of a valueLog and their readers.
type valueFiles struct {
	remove func(n uint64)

	mu      sync.Mutex
	sizes   map[uint64]int64 // of the files that may have live data
	bytes   int64            // total size, including files pending removal
	current *valueEpoch
}

// valueEpoch is a period in which no file was dropped. Readers in this or an earlier epoch may
// still hold references to the file dropped at its end, so the file is deleted only when all of
// them are done.
type valueEpoch struct {
	holders int // readers, plus the previous epoch, plus valueFiles for the current epoch
	gone    map[uint64]int64
	next    *valueEpoch
}

func (f *valueFiles) begin() {
	f.sizes = make(map[uint64]int64)
	f.current = &valueEpoch{holders: 1}
}

// add records that a file has grown.
func (f *valueFiles) add(n uint64, bytes int64) {
	f.mu.Lock()
	f.sizes[n] += bytes
	f.bytes += bytes
	f.mu.Unlock()
}

func (f *valueFiles) size(n uint64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sizes[n]
}

func (f *valueFiles) total() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}

// upTo returns the file numbers up to last, in ascending order.
func (f *valueFiles) upTo(last uint64) (out []uint64) {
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

// hold pins all files that Pebble currently references until release. Call it before creating the
// iterator or Pebble snapshot whose references will be followed.
func (f *valueFiles) hold() *valueEpoch {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.holders++
	return f.current
}

func (f *valueFiles) release(e *valueEpoch) {
	f.mu.Lock()
	gone := f.releaseLocked(e)
	f.mu.Unlock()
	for _, n := range gone {
		f.remove(n)
	}
}

// releaseLocked returns the dropped files that have no readers left.
func (f *valueFiles) releaseLocked(e *valueEpoch) (gone []uint64) {
	for ; e != nil; e = e.next {
		if e.holders--; e.holders > 0 {
			break
		}
		for n, bytes := range e.gone {
			gone = append(gone, n)
			f.bytes -= bytes
		}
	}
	return gone
}

// drop deletes a file that Pebble no longer references, as soon as it has no readers.
func (f *valueFiles) drop(n uint64) {
	f.mu.Lock()
	size, ok := f.sizes[n]
	if !ok { // a concurrent Reclaim dropped it
		f.mu.Unlock()
		return
	}
	e := f.current
	e.gone = map[uint64]int64{n: size}
	delete(f.sizes, n)
	e.next = &valueEpoch{holders: 2} // held by e and f
	f.current = e.next
	gone := f.releaseLocked(e)
	f.mu.Unlock()
	for _, n := range gone {
		f.remove(n)
	}
}
