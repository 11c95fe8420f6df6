// Package cron parses the expressions of a crontab, and finds their times in a time zone.
//
// Schedules store their expressions, so Parse must keep accepting whatever a release has accepted.
package cron

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Expression is a parsed expression. It is immutable.
type Expression struct {
	minutes, hours, months set
	days, weekdays         []dayRule
	eitherDay              bool // both day fields are restricted, so one of them is enough
	// hourly makes it follow the clocks as they are: it continues in a repeated hour, and does not make up for a skipped
	// one. Otherwise a repeated reading counts the first time, and a skipped one counts at the change.
	hourly bool
}

// set has a bit for each value of a field.
type set uint64

func (s set) has(value int) bool { return s&(1<<value) != 0 }

// date is a day of a month that has last days.
type date struct {
	day, last int
	weekday   time.Weekday
}

type dayRule func(date) bool

var shorthands = map[string]string{"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
	"@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *"}

// Parse parses five fields from minute to day of week, or a name such as @daily. It ignores case.
func Parse(text string) (*Expression, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	if long, ok := shorthands[text]; ok {
		text = long
	}
	f := strings.Fields(text)
	if len(f) != 5 {
		return nil, fmt.Errorf("found %d fields", len(f))
	}
	unrestricted := func(list string) bool {
		return slices.ContainsFunc(items(list), func(item string) bool { return item == "*" || item == "?" })
	}
	e := &Expression{hourly: f[1] == "*", eitherDay: !unrestricted(f[2]) && !unrestricted(f[4])}
	if e.eitherDay && (strings.HasPrefix(f[2], "*/") || strings.HasPrefix(f[4], "*/")) {
		return nil, errors.New("implementations of cron disagree if both day fields are restricted and one starts with */")
	}
	for i, add := range []func(item string) error{minute.addTo(&e.minutes), hour.addTo(&e.hours), e.addDay, month.addTo(&e.months), e.addWeekday} {
		list := items(f[i])
		if len(list) == 0 {
			return nil, fmt.Errorf("field %d is an empty list", i+1)
		}
		for _, item := range list {
			if err := add(item); err != nil {
				return nil, fmt.Errorf("%q in field %d: %w", item, i+1, err)
			}
		}
	}
	return e, nil
}

func items(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// addDay parses an item of the day of month.
func (e *Expression) addDay(item string) (err error) {
	var rule dayRule
	var n int
	switch {
	case item == "l":
		rule = func(d date) bool { return d.day == d.last }
	case strings.HasPrefix(item, "l-"):
		n, err = field{max: 30}.value(item[2:])
		rule = func(d date) bool { return d.day == d.last-n }
	case item == "lw":
		rule = func(d date) bool { return d.isWorkdayNearest(d.last) }
	case strings.HasSuffix(item, "w"):
		n, err = day.value(item[:len(item)-1])
		rule = func(d date) bool { return d.isWorkdayNearest(n) }
	default:
		var days set
		err = day.addTo(&days)(item)
		rule = func(d date) bool { return days.has(d.day) }
	}
	e.days = append(e.days, rule)
	return err
}

// isWorkdayNearest reports whether d is the day from Monday to Friday that is nearest to another day, within their month.
func (d date) isWorkdayNearest(day int) bool {
	switch distance := d.day - day; {
	case day > d.last || d.weekday == time.Saturday || d.weekday == time.Sunday:
		return false
	case d.weekday == time.Monday && distance != 0:
		return distance == 1 || distance == 2 && day == 1
	case d.weekday == time.Friday && distance != 0:
		return distance == -1 || distance == -2 && day == d.last
	default:
		return distance == 0
	}
}

// addWeekday parses an item of the day of week, in which Sunday is both 0 and 7.
func (e *Expression) addWeekday(item string) (err error) {
	var days set
	inWeek := func(date) bool { return true }
	name, ordinal, numbered := strings.Cut(item, "#")
	if last, isLast := strings.CutSuffix(item, "l"); numbered || isLast {
		var value, n int
		if numbered {
			n, err = field{min: 1, max: 5}.value(ordinal)
			inWeek = func(d date) bool { return (d.day+6)/7 == n }
		} else {
			name, inWeek = last, func(d date) bool { return d.day+7 > d.last }
		}
		if err == nil {
			value, err = weekday.value(name)
		}
		days = 1 << value
	} else {
		err = weekday.addTo(&days)(item)
	}
	days |= days >> 7
	e.weekdays = append(e.weekdays, func(d date) bool { return days.has(int(d.weekday)) && inWeek(d) })
	return err
}

// field describes the values of a field.
type field struct {
	min, max int
	names    []string // from min
	isDay    bool     // "?" means "*"
	cyclic   bool     // max is another number for min
}

var (
	minute  = field{max: 59}
	hour    = field{max: 23}
	day     = field{min: 1, max: 31, isDay: true}
	month   = field{min: 1, max: 12, names: strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")}
	weekday = field{max: 7, names: strings.Fields("sun mon tue wed thu fri sat"), isDay: true, cyclic: true}
)

// value parses a number or a name. It returns 0 with an error.
func (f field) value(text string) (int, error) {
	if i := slices.Index(f.names, text); i >= 0 {
		return f.min + i, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < f.min || n > f.max {
		return 0, fmt.Errorf("%q is not a value from %d to %d", text, f.min, f.max)
	}
	return n, nil
}

// addTo returns a function that adds an item to s: a value, a range or *, with an optional step.
func (f field) addTo(s *set) func(item string) error {
	return func(item string) error {
		span, stepText, stepped := strings.Cut(item, "/")
		low, high, err := f.bounds(span, stepped)
		if err != nil {
			return err
		}
		step := 1
		if stepped {
			step, err = strconv.Atoi(stepText)
			if err != nil || step < 1 {
				return errors.New("the step is not a positive number")
			}
		}
		for value := low; value <= high; value += min(step, f.max+1) {
			*s |= 1 << value
		}
		return nil
	}
}

// bounds parses a value, a range or *. With a step, a value starts a range that lasts to the end.
func (f field) bounds(span string, stepped bool) (low, high int, err error) {
	end := f.max
	if f.cyclic {
		end--
	}
	if span == "*" || span == "?" && f.isDay {
		return f.min, end, nil
	}
	from, to, isRange := strings.Cut(span, "-")
	low, err = f.value(from)
	if err != nil || !isRange && !stepped {
		return low, low, err
	} else if !isRange {
		return low, max(low, end), nil
	}
	high, err = f.value(to)
	if f.cyclic && high == f.min && low > high {
		high = f.max
	}
	if err == nil && high < low {
		err = errors.New("the range ends before it starts")
	}
	return low, high, err
}
