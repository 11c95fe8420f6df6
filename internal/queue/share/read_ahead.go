package share

import (
	"container/list"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// readAheadBytes limits the decoded records of all share partitions of a Manager.
	readAheadBytes = 32 << 20
	// decompressedBytesMax limits one batch, as it does for a consumer.
	decompressedBytesMax = 1 << 30
	// decompressorsMax limits the batches that a Manager decompresses at a time.
	decompressorsMax = 8
)

// readAhead is the memory budget of all logReaders. Each gets an equal share, so that many partitions have
// short windows instead of evicting each other's. Only while their number grows are the oldest windows evicted.
type readAhead struct {
	limit         int
	decompressing chan struct{} // semaphore
	decompressors sync.Pool     // of *recordbatch.Decompressor

	mu     sync.Mutex
	slots  int       // that are in use, including evicted ones
	bytes  int       // of the windows in filled
	filled list.List // of *slot, oldest first
}

// slot holds a window of one logReader, until another one evicts it.
type slot struct {
	window atomic.Pointer[window] // stored with readAhead.mu held

	// Guarded by readAhead.mu.
	used    bool
	element *list.Element // in readAhead.filled, if there is a window
}

func newReadAhead(limit int) *readAhead {
	return &readAhead{limit: limit, decompressing: make(chan struct{}, min(decompressorsMax, runtime.GOMAXPROCS(0))),
		decompressors: sync.Pool{New: func() any { return recordbatch.NewDecompressor(decompressedBytesMax) }}}
}

// reserve empties a slot, and returns the size that its next window may have.
func (a *readAhead) reserve(s *slot) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.evictLocked(s)
	if !s.used {
		s.used = true
		a.slots++
	}
	return max(1, a.limit/max(a.slots, 2)) // a reader has two slots
}

// isScarce reports whether half of the budget is in use.
func (a *readAhead) isScarce() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bytes >= a.limit/2
}

// store puts a window in a reserved slot. One that exceeds the limit by itself lasts until the next call.
func (a *readAhead) store(s *slot, w *window) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.bytes+w.bytes > a.limit && a.filled.Len() > 0 {
		a.evictLocked(a.filled.Front().Value.(*slot))
	}
	a.bytes += w.bytes
	s.element = a.filled.PushBack(s)
	s.window.Store(w)
}

// release empties a slot, and gives its share to the others.
func (a *readAhead) release(s *slot) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.evictLocked(s)
	if s.used {
		s.used = false
		a.slots--
	}
}

func (a *readAhead) evictLocked(s *slot) {
	if w := s.window.Swap(nil); w != nil {
		a.bytes -= w.bytes
		a.filled.Remove(s.element)
		s.element = nil
	}
}

// borrowDecompressor waits for a Decompressor. Its results are valid until returnDecompressor.
func (a *readAhead) borrowDecompressor() *recordbatch.Decompressor {
	a.decompressing <- struct{}{}
	return a.decompressors.Get().(*recordbatch.Decompressor)
}

func (a *readAhead) returnDecompressor(d *recordbatch.Decompressor) {
	a.decompressors.Put(d)
	<-a.decompressing
}
