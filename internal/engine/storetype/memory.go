package storetype

import "sync/atomic"

// Memory is a reference count for a reusable buffer that contains the batches of Appends. Without
// reuse, zeroing and collecting large buffers at the produce rate would cost as much as storing
// their contents.
//
// The creator holds the first reference. The store holds one for each batch in the tail cache, from
// publication until eviction. A reader may keep a batch indefinitely, so once a batch is handed to
// a reader, its Memory is left to the garbage collector. All methods may be called concurrently,
// and on nil.
type Memory struct {
	holders atomic.Int64
	shared  atomic.Bool
	free    func()
}

// Hold adds a reference. The caller must already hold one, or act for a holder.
func (m *Memory) Hold() {
	if m != nil {
		m.holders.Add(1)
	}
}

// Release drops a reference.
func (m *Memory) Release() {
	if m != nil && m.holders.Add(-1) == 0 && !m.shared.Load() {
		m.free()
	}
}

// Share leaves the buffer to the garbage collector, because it now has a user that will not release
// it. The caller must hold a reference, or act for a holder.
func (m *Memory) Share() {
	if m != nil {
		m.shared.Store(true)
	}
}

// NewMemory returns a Memory with one reference, held by the caller. free is called at most once,
// when the last reference is released, unless Share was called. It must not block.
func NewMemory(free func()) *Memory {
	m := &Memory{free: free}
	m.holders.Store(1)
	return m
}
