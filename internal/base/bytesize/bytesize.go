// Package bytesize parses and formats human-readable sizes, such as 1048576, 64MiB or 10MB.
package bytesize

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

var units = []struct {
	name  string
	bytes int64
}{ // larger units first; B last, because it is a suffix of the others
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"KB", 1e3}, {"B", 1},
}

// Parse parses a non-negative number of bytes.
func Parse(s string) (int64, error) {
	number, unit := strings.TrimSpace(s), int64(1)
	for _, u := range units {
		if n, ok := strings.CutSuffix(number, u.name); ok {
			number, unit = strings.TrimSpace(n), u.bytes
			break
		}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a number of bytes, such as 1048576, 64MiB or 10MB", s)
	}
	if n < 0 || n > math.MaxInt64/unit {
		return 0, fmt.Errorf("%q must be from 0 to %d bytes", s, int64(math.MaxInt64))
	}
	return n * unit, nil
}

// Exact formats n in the largest binary unit that divides it. Parse accepts the result.
func Exact(n int64) string {
	for _, u := range units {
		if u.bytes&(u.bytes-1) == 0 && n > 0 && n%u.bytes == 0 && u.bytes > 1 {
			return strconv.FormatInt(n/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(n, 10)
}

// Format formats a size with three significant digits. A negative size is "unknown".
func Format(n int64) string {
	if n < 0 {
		return "unknown"
	}
	if n < 1000 {
		return strconv.FormatInt(n, 10) + " B"
	}
	f := float64(n)
	for _, unit := range []string{"KiB", "MiB", "GiB", "TiB", "PiB"} {
		f /= 1024
		if f < 999.5 {
			return threeDigits(f) + " " + unit
		}
	}
	return threeDigits(f) + " PiB"
}

func threeDigits(f float64) string {
	switch {
	case f < 9.995:
		return strings.TrimSuffix(strings.TrimSuffix(strconv.FormatFloat(f, 'f', 2, 64), "0"), ".0")
	case f < 99.95:
		return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 1, 64), ".0")
	}
	return strconv.FormatFloat(f, 'f', 0, 64)
}
