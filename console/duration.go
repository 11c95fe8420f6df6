package console

import (
	"strconv"
	"strings"
	"time"
)

// durationUnits are the units of formatMillis, largest first.
var durationUnits = []struct {
	millis    int64
	one, more string
}{{86_400_000, "day", "days"}, {3_600_000, "hour", "hours"}, {60_000, "minute", "minutes"}, {1000, "second", "seconds"}, {1, "ms", "ms"}}

// formatMillis formats a duration in its largest unit and the next, such as "3 days" or "1 hour 30 minutes".
// exact is false if that drops a remainder. It takes milliseconds, because a config can exceed a time.Duration.
func formatMillis(millis int64) (text string, exact bool) {
	if millis <= 0 {
		return "0 seconds", millis == 0
	}
	units := durationUnits
	for millis < units[0].millis {
		units = units[1:]
	}
	var parts []string
	for _, unit := range units[:min(2, len(units))] {
		if millis >= unit.millis {
			parts = append(parts, plural(millis/unit.millis, unit.one, unit.more))
		}
		millis %= unit.millis
	}
	return strings.Join(parts, " "), millis == 0
}

// parseDuration is time.ParseDuration with a leading number of days, as in 30d or 1d12h.
func parseDuration(text string) (time.Duration, error) {
	if days, rest, ok := strings.Cut(text, "d"); ok {
		n, err := strconv.ParseUint(days, 10, 32)
		if err != nil {
			return 0, err
		}
		text = strconv.FormatUint(24*n, 10) + "h" + rest
	}
	return time.ParseDuration(text)
}

// formatSpan formats the time between now and an event, to the second.
func formatSpan(d time.Duration) string {
	text, _ := formatMillis(d.Round(time.Second).Milliseconds())
	return text
}

// formatInterval formats a configured interval without loss, in Go's notation if two units cannot hold it.
func formatInterval(d time.Duration) string {
	text, exact := formatMillis(d.Milliseconds())
	if !exact || d%time.Millisecond != 0 {
		return d.String()
	}
	return text
}
