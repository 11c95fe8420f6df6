package kafka

import "github.com/leatlog/leat/internal/bufpool"

// pooledBytesMin is the size of the smallest buffer that the listener takes from its pool.
const pooledBytesMin = 16 << 10

// lease is a set of pooled buffers that are released together. It is not safe for concurrent use.
type lease struct {
	from    *bufpool.Pool
	buffers []*bufpool.Buffer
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
	p := l.from.Get(max(n, pooledBytesMin))
	l.buffers = append(l.buffers, p)
	l.bytes += len(p.Bytes)
	if n < pooledBytesMin {
		l.rest = p.Bytes[n:]
	}
	return p.Bytes[:n:n]
}

// release returns all buffers to the pool.
func (l *lease) release() { l.cut(0) }

// cut returns all but the first n buffers to the pool.
func (l *lease) cut(n int) {
	for i, p := range l.buffers[n:] {
		l.bytes -= len(p.Bytes)
		p.Free()
		l.buffers[n+i] = nil
	}
	if n < len(l.buffers) {
		l.rest = nil // may alias a returned buffer
	}
	l.buffers = l.buffers[:n]
}
