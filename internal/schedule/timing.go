package schedule

import (
	"math"
	"strings"
	"time"

	"github.com/gdgvda/cron"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

const (
	// never is the time of a tick that does not exist.
	never = math.MaxInt64
	// cronBytesMax limits an expression.
	cronBytesMax = 256
	// everyMax keeps all arithmetic on intervals in range.
	everyMax = 100 * 365 * 24 * time.Hour
)

// timing returns the first tick after a time, or never. Both are Unix milliseconds.
type timing func(after int64) int64

// timingOf returns the timing of a schedule, or a *engine.ConfigError.
func timingOf(s *queueapi.Schedule) (timing, error) {
	bad := func(field, value, rule string) (timing, error) {
		return nil, &engine.ConfigError{Property: "Schedule." + field, Value: value, Rule: rule}
	}
	switch {
	case (s.Every == 0) == (s.Cron == ""):
		return bad("Every", s.Every.String(), "must be set if and only if Cron is not")
	case s.Cron == "" && (s.Every < time.Second || s.Every > everyMax || s.Every%time.Millisecond != 0):
		return bad("Every", s.Every.String(), "must be whole milliseconds, from 1s to 100 years")
	case s.Cron == "" && s.TimeZone != "":
		return bad("TimeZone", s.TimeZone, "must be empty without Cron")
	case s.Cron == "":
		every := s.Every.Milliseconds()
		return func(after int64) int64 { return after - (after%every+every)%every + every }, nil
	case len(s.Cron) > cronBytesMax:
		return bad("Cron", s.Cron[:cronBytesMax], "is too long")
	case strings.Contains(s.Cron, "="), strings.HasPrefix(strings.TrimSpace(s.Cron), "@every"):
		return bad("Cron", s.Cron, "must have neither a time zone nor an interval: set TimeZone or Every")
	case s.TimeZone == "Local":
		return bad("TimeZone", s.TimeZone, "must be the same on all nodes, such as Europe/Berlin")
	}
	zone, err := time.LoadLocation(s.TimeZone)
	if err != nil {
		return bad("TimeZone", s.TimeZone, "must be a name such as Europe/Berlin, and the program needs the system's database or the package time/tzdata: "+err.Error())
	}
	fields := strings.Fields(s.Cron)
	if len(fields) == 5 {
		day, weekday := fields[2], fields[4]
		if strings.HasPrefix(day, "*/") && weekday != "*" || strings.HasPrefix(weekday, "*/") && day != "*" {
			return bad("Cron", s.Cron, "must not restrict both day fields if one starts with */, because implementations of cron disagree on that")
		}
		fields[4] = withSundayFirst(weekday)
	}
	var spec *cron.DefaultSchedule
	parser, err := cron.NewDefaultParser(cron.StandardOptions)
	if err == nil {
		spec, err = parser.Parse(strings.Join(fields, " "))
	}
	if err != nil {
		return bad("Cron", s.Cron, "must be five fields from minute to day of week, or a name such as @daily: "+err.Error())
	}
	return cronTiming{spec, zone, fields[0] == "@hourly" || len(fields) > 1 && fields[1] == "*"}.next, nil
}

// withSundayFirst rewrites the days and ranges that count Sunday as the seventh day, which a crontab allows but the library does not.
func withSundayFirst(weekdays string) string {
	parts := strings.Split(strings.ToLower(weekdays), ",")
	for i, part := range parts {
		switch from, to, _ := strings.Cut(part, "-"); {
		case part == "7":
			parts[i] = "0"
		case to == "7", to == "sun" && from != "sun" && from != "0":
			parts[i] = from + "-6,0"
		}
	}
	return strings.Join(parts, ",")
}

// cronTiming applies an expression to the clocks of a time zone. The library sees their readings as times in UTC, so that
// changes of the zone's offset follow one rule, which is that of Vixie's cron.
type cronTiming struct {
	spec *cron.DefaultSchedule
	zone *time.Location
	// hourly makes it follow the clocks as they are: it continues in a repeated hour, and does not make up for a skipped
	// one. Otherwise a repeated reading counts the first time, and a skipped one counts at the change.
	hourly bool
}

// shiftMax exceeds the time by which a zone sets its clocks back.
const shiftMax = 25 * time.Hour

func (c cronTiming) next(after int64) int64 {
	at := time.UnixMilli(after).In(c.zone)
	reading := readingOf(at)
	if start, _ := at.ZoneBounds(); !c.hourly && !start.IsZero() && at.Sub(start) < shiftMax {
		reading = latest(reading, readingOf(start.Add(-time.Millisecond)))
	}
	for {
		match := c.spec.Next(reading)
		if match.IsZero() {
			return never
		}
		tick := at.Add(match.Sub(readingOf(at)))
		_, change := at.ZoneBounds()
		if !change.IsZero() && !change.After(at) { // beyond a zone's table, package time ends each year after 365 days
			change = at.Add(time.Hour)
		}
		if change.IsZero() || tick.Before(change) {
			return tick.UnixMilli()
		}
		if at = change; c.hourly {
			reading = readingOf(at).Add(-time.Millisecond)
		} else if !match.After(readingOf(at)) {
			return at.UnixMilli()
		}
	}
}

// readingOf returns what the clocks show at t, as a time in UTC.
func readingOf(t time.Time) time.Time {
	_, offset := t.Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// last returns the last tick up to now, given the tick first, which is not after now. Its cost does not depend on their distance.
func (next timing) last(first, now int64) int64 {
	tick := first
	for back := int64(1000); back < now-first; back *= 2 {
		if recent := next(now - back); recent <= now {
			tick = recent
			break
		}
	}
	for following := next(tick); following <= now; following = next(tick) {
		tick = following
	}
	return tick
}
