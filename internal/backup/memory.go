package backup

import "github.com/leatlog/leat/internal/base/bufpool"

// memoryBytes is the capacity of a Memory: the default maximum batch size of a topic.
const memoryBytes = 1<<20 + 4<<10

// Memory is a buffer in which a Source may place the batches of one Fetch. It is reused after they
// are written. Otherwise a cluster's entire data would pass through the node's garbage collector
// and delay its clients.
type Memory struct {
	buf []byte // the allocated part; nil until the first Alloc
}

// Alloc returns n bytes with arbitrary contents. It allocates from the heap if the buffer is full.
func (m *Memory) Alloc(n int) []byte {
	at := len(m.buf)
	if at+n > memoryBytes {
		return make([]byte, n)
	}
	if m.buf == nil {
		m.buf = make([]byte, 0, memoryBytes)
	}
	m.buf = m.buf[:at+n]
	return m.buf[at : at+n : at+n]
}

// memoryPool holds unused Memory buffers.
type memoryPool struct{ pool bufpool.Objects[Memory] }

func (ms *memoryPool) get() *Memory { return ms.pool.Get() }

func (ms *memoryPool) put(m *Memory) {
	m.buf = m.buf[:0]
	ms.pool.Put(m)
}
