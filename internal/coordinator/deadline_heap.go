package coordinator

import (
	"container/heap"
	"slices"
)

// scheduled is an element of a deadlineHeap.
type scheduled[T any] interface {
	// before orders the elements. It must be a total order, so that they are due deterministically.
	before(other T) bool
	// position returns where the element keeps its heap index plus one, or 0 if it is in no heap.
	position() *int
}

// deadlineHeap is a min-heap whose elements can be moved and removed. Its exported methods
// implement heap.Interface; use set and remove instead.
type deadlineHeap[T scheduled[T]] []T

// set inserts x, or repositions it after its deadline changed.
func (h *deadlineHeap[T]) set(x T) {
	if pos := *x.position(); pos == 0 {
		heap.Push(h, x)
	} else {
		heap.Fix(h, pos-1)
	}
}

// remove removes x if it is in the heap.
func (h *deadlineHeap[T]) remove(x T) {
	if pos := *x.position(); pos != 0 {
		heap.Remove(h, pos-1)
	}
}

func (h deadlineHeap[T]) Len() int { return len(h) }

func (h deadlineHeap[T]) Less(i, j int) bool { return h[i].before(h[j]) }

func (h deadlineHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	*h[i].position(), *h[j].position() = i+1, j+1
}

func (h *deadlineHeap[T]) Push(x any) {
	*h = append(*h, x.(T))
	*x.(T).position() = len(*h)
}

func (h *deadlineHeap[T]) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	*x.position() = 0
	return x
}
