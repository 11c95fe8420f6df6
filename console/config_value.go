package console

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base/bytesize"
)

// plainValue returns a human-readable form of a config whose name ends in a unit, or "".
func plainValue(name, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return ""
	}
	isDuration, isSize := strings.HasSuffix(name, ".ms"), strings.HasSuffix(name, ".bytes")
	unlimited := n == -1 || n == math.MaxInt64
	switch {
	case n == -2 && strings.HasPrefix(name, "local.retention."):
		return "same as " + strings.TrimPrefix(name, "local.")
	case unlimited && (isDuration || isSize):
		return "no limit"
	case isSize && n >= 1024:
		return bytesize.Format(n)
	case !isDuration || n < 1000:
		return ""
	}
	text, exact := formatMillis(n)
	if !exact {
		return "about " + text
	}
	return text
}

// describeValue returns a config's value with its meaning, such as "3 days (259200000)".
func describeValue(name, value string) string {
	if plain := plainValue(name, value); plain != "" {
		return plain + " (" + value + ")"
	}
	if n, err := strconv.Atoi(value); err == nil && n > 0 && strings.HasSuffix(name, ".ms") {
		return plural(n, "millisecond", "milliseconds")
	}
	return cmp.Or(value, "empty")
}

// exactValue converts a typed duration, such as 30d, to milliseconds. It only trims other values, which the brokers check.
func exactValue(name, text string) string {
	text = strings.TrimSpace(text)
	d, err := parseDuration(text)
	if err != nil || !strings.HasSuffix(name, ".ms") || d < 0 || d%time.Millisecond != 0 {
		return text
	}
	return strconv.FormatInt(d.Milliseconds(), 10)
}
