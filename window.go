package leat

import (
	"sort"
	"time"
)

// Window divides time into consecutive periods, for the keys of an [Aggregate]. Its results are in UTC, like the times that
// a key decodes to. Call [time.Time.In] before you print the day or the month of another zone.
//
// Its methods panic for the zero Window, a length that is not positive, or a nil zone. In the functions of an aggregate, that
// stops the aggregate with an error.
type Window struct {
	length       time.Duration
	months, days int
	zone         *time.Location
}

// Every returns periods of one length, counted from the Unix epoch.
func Every(d time.Duration) Window { return Window{length: d} }

// Days returns the calendar days of a time zone, which may have 23 or 25 hours.
func Days(zone *time.Location) Window { return Window{days: 1, zone: zone} }

// Months returns the calendar months of a time zone.
func Months(zone *time.Location) Window { return Window{months: 1, zone: zone} }

// Start returns the first instant of the period that contains t.
func (w Window) Start(t time.Time) time.Time { return w.bound(t, 0) }

// End returns the first instant of the period after the one that contains t.
func (w Window) End(t time.Time) time.Time { return w.bound(t, 1) }

// bound returns the start of the nth period after that of t.
func (w Window) bound(t time.Time, n int) time.Time {
	if w.length > 0 {
		epoch := time.Unix(0, 0)
		shift := epoch.Sub(epoch.Truncate(w.length)) // Truncate counts from the year 1
		return t.Add(-shift).Truncate(w.length).Add(shift).Add(time.Duration(n) * w.length).UTC()
	}
	if w.zone == nil {
		panic("leat: a Window needs a positive length or a time zone")
	}
	year, month, day := t.In(w.zone).Date()
	if w.months > 0 {
		day = 1
	}
	month, day = month+time.Month(n*w.months), day+n*w.days
	midnight := time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Unix()
	reached := func(unix int64) bool {
		_, offset := time.Unix(unix, 0).In(w.zone).Zone()
		return unix+int64(offset) >= midnight
	}
	at := time.Date(year, month, day, 0, 0, 0, 0, w.zone).Unix()
	if !reached(at) || reached(at-1) { // the zone has skipped or repeated its midnight
		const margin = 26 * 3600 // more than any zone has ever moved
		from := at - margin
		at = from + int64(sort.Search(2*margin, func(i int) bool { return reached(from + int64(i)) }))
	}
	return time.Unix(at, 0).UTC()
}
