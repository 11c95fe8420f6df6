package cron

import (
	"slices"
	"time"
)

const (
	// yearsMax exceeds the longest time between two matches: a fifth Friday in February can take 40 years.
	yearsMax = 41
	// shiftMax exceeds the time by which a zone sets its clocks back.
	shiftMax = 25 * time.Hour
)

// Next returns the first time of e after at, by the clocks of at's time zone, or the zero time if e matches no date.
// Changes of the zone's offset follow the rule of Vixie's cron.
func (e *Expression) Next(at time.Time) time.Time {
	reading := readingOf(at)
	if start, _ := at.ZoneBounds(); !e.hourly && !start.IsZero() && at.Sub(start) < shiftMax {
		if highest := readingOf(start.Add(-time.Millisecond)); highest.After(reading) {
			reading = highest
		}
	}
	for match := e.nextReading(reading); !match.IsZero(); {
		tick := at.Add(match.Sub(readingOf(at)))
		_, change := at.ZoneBounds()
		if !change.IsZero() && !change.After(at) { // beyond a zone's table, package time ends each year after 365 days
			change = at.Add(time.Hour)
		}
		if change.IsZero() || tick.Before(change) {
			return tick
		}
		at = change
		if e.hourly {
			match = e.nextReading(readingOf(at).Add(-time.Millisecond))
		} else if !match.After(readingOf(at)) {
			return at
		}
	}
	return time.Time{}
}

// readingOf returns what the clocks show at t, as a time in UTC.
func readingOf(t time.Time) time.Time {
	_, offset := t.Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// nextReading returns the first matching reading after another, or the zero time.
func (e *Expression) nextReading(after time.Time) time.Time {
	for t, end := after.Truncate(time.Minute).Add(time.Minute), after.AddDate(yearsMax, 0, 0); t.Before(end); {
		year, month, day := t.Date()
		nextMonth := time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC)
		switch {
		case !e.months.has(int(month)):
			t = nextMonth
		case !e.hasDate(date{day: day, last: nextMonth.Add(-time.Hour).Day(), weekday: t.Weekday()}):
			t = time.Date(year, month, day+1, 0, 0, 0, 0, time.UTC)
		case !e.hours.has(t.Hour()):
			t = t.Truncate(time.Hour).Add(time.Hour)
		case !e.minutes.has(t.Minute()):
			t = t.Add(time.Minute)
		default:
			return t
		}
	}
	return time.Time{}
}

func (e *Expression) hasDate(d date) bool {
	matches := func(rule dayRule) bool { return rule(d) }
	day, weekday := slices.ContainsFunc(e.days, matches), slices.ContainsFunc(e.weekdays, matches)
	return day && weekday || e.eitherDay && (day || weekday)
}
