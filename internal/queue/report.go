package queue

import "github.com/leatlog/leat/internal/base"

// Report is what happened to records in a step.
type Report struct {
	Counts
	// Deaths lists the records that Counts.Dead and Counts.Dropped count.
	Deaths []Death
	// RemovedRange and LostRange span the records that Counts.Removed and Counts.Lost count, unless those are 0.
	RemovedRange, LostRange Range
}

// Counts are numbers of events, in records.
type Counts struct {
	Accepted, Released, Lost int64
	// Dead records wait for AcquireDead. Dropped ones died without Config.DeadLetters.
	Dead, Dropped int64
	// Removed counts the unfinished records and unread offsets that were removed from the log.
	Removed int64
}

// Range is the offsets First to Last, inclusive.
type Range struct{ First, Last base.Offset }

// extend returns a Range that also includes other. r spans n offsets so far.
func (r Range) extend(n int64, other Range) Range {
	if n == 0 {
		return other
	}
	return Range{min(r.First, other.First), max(r.Last, other.Last)}
}

// Death describes a record that has failed permanently.
type Death struct {
	Offset     base.Offset
	Deliveries int
	Cause      Cause
	LastError  string
	Dropped    bool
}

// Cause is why a record is dead.
type Cause string

// The causes of a Death.
const (
	Rejected      Cause = "rejected"
	DeliveryLimit Cause = "delivery limit reached"
	LossLimit     Cause = "lost too often"
	Malformed     Cause = "malformed header"
)

func (r *Report) died(it *item, cause Cause, dropped bool) {
	if dropped {
		r.Dropped++
	} else {
		r.Dead++
	}
	r.Deaths = append(r.Deaths, Death{it.offset, it.deliveries, cause, it.lastError, dropped})
}

func (r *Report) removed(first, last base.Offset) {
	r.RemovedRange = r.RemovedRange.extend(r.Removed, Range{first, last})
	r.Removed += int64(last-first) + 1
}

func (r *Report) lost(offset base.Offset) {
	r.LostRange = r.LostRange.extend(r.Lost, Range{offset, offset})
	r.Lost++
}
