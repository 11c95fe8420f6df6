package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestHistoryAcrossUnknownOffsets requires that an outage shows neither as idleness nor, afterwards, as a burst.
func TestHistoryAcrossUnknownOffsets(t *testing.T) {
	var h history
	at := time.Unix(1e9, 0)
	for i, step := range []struct {
		ends int64
		rate string
	}{{1000, ""}, {1060, "1/s"}, {unknown, "unknown/s"}, {1180, "unknown/s"}, {1240, "1/s"}} {
		one := &topic{Name: "t", ends: step.ends}
		at = at.Add(time.Minute)
		h.add(&snapshot{At: at, Topics: []*topic{one}, topics: map[string]*topic{"t": one}}, traffic{})
		if i > 0 {
			require.Equal(t, step.rate, formatRate(one.Rate)+"/s", i)
			require.Equal(t, step.rate, charts(h.samples, at)[0].Lines[0].Now, i)
		}
	}
}
