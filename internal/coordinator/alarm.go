package coordinator

import (
	"cmp"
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

func (a *alarm) before(o *alarm) bool {
	return cmp.Or(a.at.Compare(o.at), cmp.Compare(a.seq, o.seq)) < 0
}

func (a *alarm) position() *int { return &a.pos }

// alarms holds a partition's alarms, ordered by deadline.
type alarms struct {
	heap deadlineHeap[*alarm]
	seq  uint64
}

// set schedules or reschedules the alarm.
func (a *alarms) set(al *alarm, at time.Time) {
	a.seq++
	al.at, al.seq = at, a.seq
	a.heap.set(al)
}

// stop unschedules the alarm if it is scheduled.
func (a *alarms) stop(al *alarm) { a.heap.remove(al) }

// next returns the earliest deadline, or false if no alarm is scheduled.
func (a *alarms) next() (time.Time, bool) {
	if len(a.heap) == 0 {
		return time.Time{}, false
	}
	return a.heap[0].at, true
}

// fireAlarms fires all due alarms, including those that a callback schedules for a time already
// reached. Alarms that do not fit in this cycle wait for the next.
func (t *tx) fireAlarms() {
	for t.bytes <= t.opts.MaxBatchBytes {
		at, any := t.alarms.next()
		if !any || at.After(t.now) {
			return
		}
		heap.Pop(&t.alarms.heap).(*alarm).fire(t)
	}
}
