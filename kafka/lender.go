package kafka

import (
	"math/bits"
	"sync"
)

const (
	// pooledBytesMin and pooledBytesMax bound the size of pooled buffers. The maximum fits a
	// Produce request with a batch of the default maximum size for each of six partitions.
	lentBytesMin = 16 << 10
	lentBytesMax = lentBytesMin << lentDoublings
	// poolDoublings is the number of doublings from the smallest size to the largest.
	lentDoublings = 9
	// poolSteps is the number of size classes per doubling, so that at most a quarter of a buffer
	// is wasted.
	lentSteps = 4
)

// bufferPool provides temporary buffers for batches read from disk and for request frames. It never
// holds more than its peak usage, and the garbage collector reclaims idle buffers. It is safe for
// concurrent use.
type lender struct {
	pools [lentSteps*lentDoublings + 1]sync.Pool // of *pooledBuffer, by size class
}

// pooledBuffer is a buffer from a bufferPool.
type piece struct {
	b     []byte // at full length
	class int    // -1 if too large to pool
}

// sizeClass returns the size class for n bytes and its buffer size.
func lentClass(n int) (class, size int) {
	if n <= lentBytesMin {
		return 0, lentBytesMin
	}
	if n > lentBytesMax {
		return -1, n
	}
	doublings := bits.Len(uint((n-1)/lentBytesMin)) - 1 // (n-1) is in [16 KiB << doublings, twice that)
	base := lentBytesMin << doublings
	step := base / lentSteps
	steps := (n - base + step - 1) / step
	return doublings*lentSteps + steps, base + steps*step
}

// get returns a buffer of at least n bytes, not zeroed. Returning it with put is optional.
func (l *lender) get(n int) *piece {
	class, size := lentClass(n)
	if class >= 0 {
		if p, ok := l.pools[class].Get().(*piece); ok {
			return p
		}
	}
	return &piece{b: make([]byte, size), class: class}
}

// put returns a buffer to the pool. The buffer must no longer be in use.
func (l *lender) put(p *piece) {
	if p.class >= 0 {
		l.pools[p.class].Put(p)
	}
}

// lease is a set of pooled buffers that are released together. It is not safe for concurrent use.
type loan struct {
	from   *lender
	pieces []*piece
	rest   []byte // unused tail of the last buffer shared by small allocations
	bytes  int    // total size of buffers
}

// alloc returns n bytes, not zeroed, that are valid until release. Small allocations share a
// buffer.
func (l *loan) alloc(n int) []byte {
	if n <= len(l.rest) {
		b := l.rest[:n:n]
		l.rest = l.rest[n:]
		return b
	}
	p := l.from.get(n)
	l.pieces = append(l.pieces, p)
	l.bytes += len(p.b)
	if n < lentBytesMin {
		l.rest = p.b[n:]
	}
	return p.b[:n:n]
}

// release returns all buffers to the pool.
func (l *loan) release() { l.cut(0) }

// cut returns all but the first n buffers to the pool.
func (l *loan) cut(n int) {
	for i, p := range l.pieces[n:] {
		l.bytes -= len(p.b)
		l.from.put(p)
		l.pieces[n+i] = nil
	}
	if n < len(l.pieces) {
		l.rest = nil // may alias a returned buffer
	}
	l.pieces = l.pieces[:n]
}
