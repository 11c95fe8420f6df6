package schedule

import (
	"math"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue/cron"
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
	expression, err := cron.Parse(s.Cron)
	if err != nil {
		return bad("Cron", s.Cron, "must be five fields from minute to day of week, or a name such as @daily: "+err.Error())
	}
	return func(after int64) int64 {
		if tick := expression.Next(time.UnixMilli(after).In(zone)); !tick.IsZero() {
			return tick.UnixMilli()
		}
		return never
	}, nil
}

// until returns a timing with the ticks of next up to end, and those of then after it.
func (next timing) until(end int64, then timing) timing {
	return func(after int64) int64 {
		if tick := next(after); tick <= end {
			return tick
		}
		return then(max(after, end))
	}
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
