package coordinator

import (
	"container/heap"
	"time"
)

// alarm is a deadline with a callback, such as a classic member's session timeout or a rebalance
// timeout. The zero value with fire set is an unscheduled alarm.
type alarm struct {
	at  time.Time
	seq uint64 // alarms with the same deadline fire in scheduling order
	pos int    // heap index plus one; 0 if unscheduled
	// fire is called on the partition's goroutine, after the alarm has been unscheduled.
	fire func(*tx)
}

// alarms holds a partition's alarms, ordered by deadline.
type alarms struct {
	heap alarmHeap
	seq  uint64
}

// set schedules or reschedules the alarm.
func (a *alarms) set(al *alarm, at time.Time) {
	a.seq++
	al.at, al.seq = at, a.seq
	if al.pos == 0 {
		heap.Push(&a.heap, al)
	} else {
		heap.Fix(&a.heap, al.pos-1)
	}
}

// stop unschedules the alarm if it is scheduled.
func (a *alarms) stop(al *alarm) {
	if al.pos != 0 {
		heap.Remove(&a.heap, al.pos-1)
	}
}

// next returns the earliest deadline, or false if no alarm is scheduled.
func (a *alarms) next() (time.Time, bool) {
	if len(a.heap) == 0 {
		return time.Time{}, false
	}
	return a.heap[0].at, true
}

// fireAlarms fires all due alarms, including those that a callback schedules for a time already
// reached. Alarms that do not fit in this round wait for the next.
func (t *tx) fireAlarms() {
	for t.bytes <= t.opts.MaxBatchBytes {
		at, any := t.alarms.next()
		if !any || at.After(t.now) {
			return
		}
		heap.Pop(&t.alarms.heap).(*alarm).fire(t)
	}
}

// alarmHeap implements heap.Interface.
type alarmHeap []*alarm

var _ heap.Interface = (*alarmHeap)(nil)

func (h alarmHeap) Len() int { return len(h) }

func (h alarmHeap) Less(i, j int) bool {
	if c := h[i].at.Compare(h[j].at); c != 0 {
		return c < 0
	}
	return h[i].seq < h[j].seq
}

func (h alarmHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].pos, h[j].pos = i+1, j+1
}

// Push implements heap.Interface. Use alarms.set instead.
func (h *alarmHeap) Push(x any) {
	al := x.(*alarm)
	*h = append(*h, al)
	al.pos = len(*h)
}

// Pop implements heap.Interface. Use alarms.stop instead.
func (h *alarmHeap) Pop() any {
	last := len(*h) - 1
	al := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	al.pos = 0
	return al
}
