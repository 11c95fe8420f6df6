package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPlainValueOfDuration(t *testing.T) {
	for value, want := range map[string]string{
		"259200000": "3 days", "86400000": "1 day", "5400000": "1 hour 30 minutes", "30000": "30 seconds", "1500": "1 second 500 ms",
		"86400001": "about 1 day", "2147483647": "about 24 days 20 hours", "9223372036854775806": "about 106,751,991,167 days 7 hours",
		"-1": "no limit", "9223372036854775807": "no limit", "0": "", "999": "", "-5": "", "soon": "",
	} {
		require.Equal(t, want, plainValue("retention.ms", value), value)
	}
	require.Empty(t, plainValue("share.partition.max.record.locks", "2000"))
}

func TestFormatSpanAndInterval(t *testing.T) {
	require.Equal(t, "0 seconds", formatSpan(-time.Minute), "the broker's clock is ahead")
	require.Equal(t, "3 days 1 hour", formatSpan(73*time.Hour+5*time.Minute))
	require.Equal(t, "3 days", formatInterval(72*time.Hour))
	require.Equal(t, "24h0m1s", formatInterval(24*time.Hour+time.Second))
}
