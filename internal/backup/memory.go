package backup

import "sync"

// memoryBytes is how much a Memory has: the largest batch that topics take by default.
const memoryBytes = 1<<20 + 4<<10

// Memory is where a Source may put the batches of one Fetch. It is used again once they are written: as garbage,
// all that a cluster has would keep the collector of a node busy, and its clients waiting.
type Memory struct {
	buf []byte // what was handed out; nil until something is
}

// Alloc returns n bytes of any content, fresh ones if there is no room.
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

// memories are those that are not in use.
type memories struct{ pool sync.Pool }

func (ms *memories) get() *Memory {
	if m, ok := ms.pool.Get().(*Memory); ok {
		return m
	}
	return new(Memory)
}

func (ms *memories) put(m *Memory) {
	m.buf = m.buf[:0]
	ms.pool.Put(m)
}
