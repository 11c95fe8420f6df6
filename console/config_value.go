package console

import (
	"math"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/admin/bytesize"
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
