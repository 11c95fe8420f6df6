package kafka

import (
	"math/bits"
	"sync"
)

const (
	// pooledBytesMin and pooledBytesMax bound the size of pooled buffers. The maximum fits a
	// Produce request with a batch of the default maximum size for each of six partitions.
	pooledBytesMin = 16 << 10
	pooledBytesMax = pooledBytesMin << poolDoublings
	// poolDoublings is the number of doublings from the smallest size to the largest.
	poolDoublings = 9
	// poolSteps is the number of size classes per doubling, so that at most a quarter of a buffer
	// is wasted.
	poolSteps = 4
)

// bufferPool provides temporary buffers for batches read from disk and for request frames. It never
// holds more than its peak usage, and the garbage collector reclaims idle buffers. It is safe for
// concurrent use.
type bufferPool struct {
	pools [poolSteps*poolDoublings + 1]sync.Pool // of *pooledBuffer, by size class
}

// pooledBuffer is a buffer from a bufferPool.
type pooledBuffer struct {
	b     []byte // at full length
	class int    // -1 if too large to pool
}

// sizeClass returns the size class for n bytes and its buffer size.
func sizeClass(n int) (class, size int) {
	if n <= pooledBytesMin {
		return 0, pooledBytesMin
	}
	if n > pooledBytesMax {
		return -1, n
	}
	doublings := bits.Len(uint((n-1)/pooledBytesMin)) - 1 // (n-1) is in [16 KiB << doublings, twice that)
	base := pooledBytesMin << doublings
	step := base / poolSteps
	steps := (n - base + step - 1) / step
	return doublings*poolSteps + steps, base + steps*step
}

// get returns a buffer of at least n bytes, not zeroed. Returning it with put is optional.
func (l *bufferPool) get(n int) *pooledBuffer {
	class, size := sizeClass(n)
	if class >= 0 {
		if p, ok := l.pools[class].Get().(*pooledBuffer); ok {
			return p
		}
	}
	return &pooledBuffer{b: make([]byte, size), class: class}
}

// put returns a buffer to the pool. The buffer must no longer be in use.
func (l *bufferPool) put(p *pooledBuffer) {
	if p.class >= 0 {
		l.pools[p.class].Put(p)
	}
}

// lease is a set of pooled buffers that are released together. It is not safe for concurrent use.
type lease struct {
	from    *bufferPool
	buffers []*pooledBuffer
	rest    []byte // unused tail of the last buffer shared by small allocations
	bytes   int    // total size of buffers
}

// alloc returns n bytes, not zeroed, that are valid until release. Small allocations share a
// buffer.
func (l *lease) alloc(n int) []byte {
	if n <= len(l.rest) {
		b := l.rest[:n:n]
		l.rest = l.rest[n:]
		return b
	}
	p := l.from.get(n)
	l.buffers = append(l.buffers, p)
	l.bytes += len(p.b)
	if n < pooledBytesMin {
		l.rest = p.b[n:]
	}
	return p.b[:n:n]
}

// release returns all buffers to the pool.
func (l *lease) release() { l.cut(0) }

// cut returns all but the first n buffers to the pool.
func (l *lease) cut(n int) {
	for i, p := range l.buffers[n:] {
		l.bytes -= len(p.b)
		l.from.put(p)
		l.buffers[n+i] = nil
	}
	if n < len(l.buffers) {
		l.rest = nil // may alias a returned buffer
	}
	l.buffers = l.buffers[:n]
}
