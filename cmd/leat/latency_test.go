package main

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLatencyPercentiles(t *testing.T) {
	t.Parallel()
	l := newLatencies()
	require.Zero(t, l.percentile(50))
	for i := range 1000 {
		l.add(time.Duration(i+1) * time.Millisecond)
	}
	for p, want := range map[float64]time.Duration{50: 500, 99: 990, 99.9: 999} {
		require.InEpsilon(t, want*time.Millisecond, l.percentile(p), 0.01, p)
		require.GreaterOrEqual(t, l.percentile(p), want*time.Millisecond)
	}
	for _, largest := range []time.Duration{time.Second, math.MaxInt64} {
		l.add(largest)
		require.Equal(t, largest, l.percentile(100))
	}
}
