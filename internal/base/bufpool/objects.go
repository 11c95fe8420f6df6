package bufpool

import (
	"sync"
	"sync/atomic"
)

// Objects holds unused values. Unlike a sync.Pool, it may be a field of a struct that refers to much memory. The zero value
// is ready to use, also concurrently.
type Objects[T any] struct{ pool detached[sync.Pool] }

// Get returns a value that was passed to Put, or else a zero value.
func (o *Objects[T]) Get() *T {
	if v, ok := o.pool.get().Get().(*T); ok {
		return v
	}
	return new(T)
}

// Put adds a value, which must no longer be in use, and should not refer to the owner of o.
func (o *Objects[T]) Put(v *T) { o.pool.get().Put(v) }

// detached keeps sync.Pools in an allocation of their own.
//
// The runtime refers to a sync.Pool until the second collection after its last use, and so to the struct around it. Closed
// Logs would count as live and raise the heap goal, so that even more of them would fit before the next collection.
type detached[T any] struct{ value atomic.Pointer[T] }

func (d *detached[T]) get() *T {
	if d.value.Load() == nil {
		d.value.CompareAndSwap(nil, new(T))
	}
	return d.value.Load()
}
