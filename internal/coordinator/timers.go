package coordinator

import (
	"container/heap"
	"time"
)

// timers is a min-heap of members by deadline.
type timers []*member

var _ heap.Interface = (*timers)(nil)

// due returns the deadline at which the member is removed.
func (m *member) due() time.Time {
	if !m.revokeEnds.IsZero() && m.revokeEnds.Before(m.sessionEnds) {
		return m.revokeEnds
	}
	return m.sessionEnds
}

func (t timers) Len() int { return len(t) }

func (t timers) Less(i, j int) bool {
	if a, b := t[i].due(), t[j].due(); !a.Equal(b) {
		return a.Before(b)
	}
	if t[i].group != t[j].group {
		return t[i].group < t[j].group
	}
	return t[i].id < t[j].id
}

func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].index, t[j].index = i, j
}

// Push implements heap.Interface. Use set instead.
func (t *timers) Push(x any) {
	m := x.(*member)
	m.index = len(*t)
	*t = append(*t, m)
}

// Pop implements heap.Interface. Use remove instead.
func (t *timers) Pop() any {
	last := len(*t) - 1
	m := (*t)[last]
	(*t)[last] = nil
	*t = (*t)[:last]
	m.index = -1
	return m
}

// set inserts m, or repositions it after its deadline changed.
func (t *timers) set(m *member) {
	if m.index < 0 {
		heap.Push(t, m)
	} else {
		heap.Fix(t, m.index)
	}
}

func (t *timers) remove(m *member) {
	if m.index >= 0 {
		heap.Remove(t, m.index)
	}
}
