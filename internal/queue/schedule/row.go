package schedule

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

const (
	rowVersion = 1
	// skewMillis is how far a clock may be behind the one that started a period, and still continue that period.
	skewMillis = 60_000
	// periodsMax limits row.Done and row.Earlier.
	periodsMax = 16
	// ticksMax limits the ticks of one transaction.
	ticksMax = 32
)

// row is the value of a schedule's row, as JSON. Its key is the name. Times are Unix milliseconds.
type row struct {
	Version int `json:"version"`
	queueapi.Schedule
	// Owner is the client that has set the schedule last. It is nil for the program, and in rows written by 08a06da.
	Owner *access.Actor `json:"owner,omitempty"`
	// Revision changes with the Schedule and the Owner.
	Revision int64 `json:"revision"`
	// Done has the periods in which no tick may be produced any more, in order. A new one starts after downtime. If that
	// was really a clock that ran ahead, the schedule can return to the gap without repeating a tick.
	Done []period `json:"done"`
	// Earlier has the timings that were changed while they had overdue ticks, in order. 08a06da ignores it.
	Earlier []earlierTiming `json:"earlier,omitempty"`
	// Last is the tick that was produced last, or -1.
	Last int64 `json:"last"`
}

// period is the times from From to To, inclusive.
type period struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// earlierTiming defines the ticks up to a change.
type earlierTiming struct {
	Every    time.Duration `json:"every_ns,omitempty"`
	Cron     string        `json:"cron,omitempty"`
	TimeZone string        `json:"time_zone,omitempty"`
	Until    int64         `json:"until"`
}

func decodeRow(name, value []byte) (*row, error) {
	r := new(row)
	if err := json.Unmarshal(value, r); err != nil || r.Version != rowVersion || r.Name != string(name) {
		return nil, fmt.Errorf("the row of schedule %q is malformed, or from a later version; set or delete the schedule", name)
	}
	return r, nil
}

func (r *row) encode() []byte {
	b, _ := json.Marshal(r) // this type cannot fail
	return b
}

// timing returns the ticks of r, including the overdue ones of earlier timings.
func (r *row) timing(now int64) (timing, error) {
	next, err := timingOf(&r.Schedule)
	for _, e := range slices.Backward(r.Earlier) {
		if err == nil && !r.isOver(e, now) {
			var before timing
			before, err = timingOf(&queueapi.Schedule{Every: e.Every, Cron: e.Cron, TimeZone: e.TimeZone})
			next = before.until(e.Until, next)
		}
	}
	return next, err
}

// isOver reports whether the ticks of an earlier timing are done, or a clock that ran ahead has recorded its change.
func (r *row) isOver(e earlierTiming, now int64) bool {
	i := r.current(now)
	return i < 0 || r.Done[i].To >= e.Until || e.Until > now+skewMillis
}

// endTiming prepares for another timing from now on. Overdue ticks keep their times, so it does not matter whether they
// are produced before the change or after it.
func (r *row) endTiming(now int64) {
	next, invalid := r.timing(now)
	if invalid != nil || r.current(now) < 0 || r.due(next, now) > now {
		r.Earlier = nil
		r.skipTo(now)
		return
	}
	r.Earlier = slices.DeleteFunc(r.Earlier, func(e earlierTiming) bool { return r.isOver(e, now) })
	r.Earlier = append(r.Earlier[:min(len(r.Earlier), periodsMax-1)], earlierTiming{r.Every, r.Cron, r.TimeZone, now})
}

// current returns the index of the period that continues at now, or -1 if all are later.
func (r *row) current(now int64) int {
	i := len(r.Done) - 1
	for i >= 0 && r.Done[i].From > now+skewMillis {
		i--
	}
	return i
}

// catchesUp reports whether all ticks from period i up to now are produced. The decades that a clock skips when it is first
// set have none.
func (r *row) catchesUp(i int, now int64) bool {
	return r.CatchUp && (r.Done[i].To >= clockguard.UnsetBefore || now < clockguard.UnsetBefore)
}

// due returns the time at which advance has work.
func (r *row) due(next timing, now int64) int64 {
	if i := r.current(now); i >= 0 {
		return next(r.Done[i].To)
	}
	return now
}

// ahead returns by how much the ticks that are done are ahead of a clock that was set back.
func (r *row) ahead(now int64) (millis int64) {
	if i := r.current(now); i >= 0 {
		return r.Done[i].To - now
	}
	return 0
}

// skipTo marks the time up to now as done.
func (r *row) skipTo(now int64) {
	i := r.current(now)
	if i >= 0 && r.Done[i].To >= now {
		return
	}
	r.Done = slices.Insert(r.Done, i+1, period{now, now})
	if len(r.Done) <= periodsMax {
		return
	}
	gap := func(i int) int64 { return r.Done[i+1].From - r.Done[i].To }
	shortest := 0
	for j := range len(r.Done) - 1 {
		if j != i+1 && gap(j) < gap(shortest) || shortest == i+1 { // the schedule continues in the gap after the new period
			shortest = j
		}
	}
	r.Done[shortest].To = r.Done[shortest+1].To
	r.Done = slices.Delete(r.Done, shortest+1, shortest+2)
}

// tickBytes returns an upper bound of the size of a batch with one tick.
func (r *row) tickBytes() int {
	const overheadBytes = 64 // exceeds that of a batch, and of a record or a header in it
	size := len(r.Name) + len(r.Key) + len(r.Value) + 4*overheadBytes
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value) + overheadBytes
	}
	return size
}

// ticksPerBatch returns how many records of the schedule fit in a batch, at least 1.
func (r *row) ticksPerBatch(batchBytes int) int {
	return max(1, min(ticksMax, batchBytes/r.tickBytes()))
}

// advance returns up to limit ticks to produce at now, and marks them as done. If it skips any, it returns only
// the latest, and missedSince is the first that it has skipped. Otherwise missedSince is never.
func (r *row) advance(next timing, now int64, limit int) (ticks []int64, missedSince int64) {
	i := r.current(now)
	if i < 0 {
		r.skipTo(now)
		return nil, never
	}
	for tick := next(r.Done[i].To); tick <= now && len(ticks) < limit; tick = next(tick) {
		if !r.catchesUp(i, now) && next(tick) <= now {
			r.Last = next.last(tick, now)
			r.skipTo(r.Last)
			return []int64{r.Last}, tick
		}
		ticks, r.Done[i].To, r.Last = append(ticks, tick), tick, tick
	}
	return ticks, never
}
