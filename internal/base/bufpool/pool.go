// Package bufpool reuses byte buffers, in size classes. At the rates at which batches are produced
// and fetched, faulting in, zeroing and collecting their memory costs as much as storing them.
package bufpool

import (
	"math/bits"
	"sync"
)

const (
	// bytesMin and bytesMax bound the size of pooled buffers. The maximum fits a Produce request
	// with a batch of the default maximum size for each of six partitions.
	bytesMin = 512
	bytesMax = bytesMin << doublings
	// doublings is the number of doublings from the smallest size to the largest.
	doublings = 14
	// steps is the number of size classes per doubling, so that Copy wastes at most a ninth of a
	// buffer.
	steps = 8
)

// Pool holds unused buffers. It never holds more than the peak usage of each size class, and the
// garbage collector reclaims idle buffers. The zero value is ready to use, also concurrently.
type Pool struct {
	classes detached[[steps*doublings + 1]sync.Pool] // of *Buffer
}

// Buffer is a buffer from a Pool.
type Buffer struct {
	Bytes []byte     // at full length
	class *sync.Pool // nil if too large to pool
}

// sizeClass returns the size class for n bytes, or -1, and its buffer size.
func sizeClass(n int) (class, size int) {
	if n <= bytesMin {
		return 0, bytesMin
	}
	if n > bytesMax {
		return -1, n
	}
	doubled := bits.Len(uint((n-1)/bytesMin)) - 1 // n-1 is in [bytesMin << doubled, twice that)
	base := bytesMin << doubled
	step := base / steps
	up := (n - base + step - 1) / step
	return doubled*steps + up, base + up*step
}

// Get returns a buffer of at least n bytes, with arbitrary contents. It is for sizes that vary
// widely, and uses only every second class: more buffers are reused, and up to a fifth of one is
// wasted.
func (p *Pool) Get(n int) *Buffer {
	class, size := sizeClass(n)
	if class > 0 && class%2 == 1 {
		size++ // selects the next class
	}
	return p.Copy(nil, size)
}

// GetLoose is like Get, but prefers an unused buffer of up to twice n bytes to an allocation. It is for
// buffers so large that few are in use, which leaves most classes empty.
func (p *Pool) GetLoose(n int) *Buffer {
	if first, _ := sizeClass(n); first >= 0 {
		classes := p.classes.get()
		for i := first; i < min(first+steps, len(classes)); i++ {
			if b, ok := classes[i].Get().(*Buffer); ok {
				return b
			}
		}
	}
	return p.Get(n)
}

// Copy returns a buffer of the smallest class for n bytes, which begins with a copy of src. n must
// be at least len(src).
func (p *Pool) Copy(src []byte, n int) *Buffer {
	var class *sync.Pool
	i, size := sizeClass(n)
	if i >= 0 {
		class = &p.classes.get()[i]
		if b, ok := class.Get().(*Buffer); ok {
			copy(b.Bytes, src)
			return b
		}
	}
	fresh := make([]byte, size)
	copy(fresh, src) // directly after make, so that the compiler zeroes only the rest
	return &Buffer{Bytes: fresh, class: class}
}

// Free returns the buffer to its pool. The bytes must no longer be in use. A buffer that is not
// freed is left to the garbage collector. Free does not block, and may be called on nil.
func (b *Buffer) Free() {
	if b != nil && b.class != nil {
		b.class.Put(b)
	}
}
