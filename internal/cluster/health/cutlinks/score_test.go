package cutlinks

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestScore(t *testing.T) {
	const s = time.Second
	for name, tc := range map[string]struct {
		down, up time.Duration
		outages  int
		sample   time.Duration
		held     time.Duration // after the last outage
	}{
		"hiccup":           {3 * s, 0, 1, tick, 0},
		"cut":              {4 * s, 0, 1, tick, holdMin},
		"cut for an hour":  {time.Hour, 0, 1, tick, holdMin},
		"one long sample":  {10 * s, 0, 1, 10 * s, 0},
		"two long samples": {20 * s, 0, 1, 10 * s, holdMin},
		"flapping":         {3 * s, 3 * s, 2, tick, holdMin + 6*s},
		"rarely flapping":  {2 * s, 16 * s, 3, tick, holdMin + 32*s},
		"daily hiccups":    {3 * s, 24 * time.Hour, 100, tick, 0},
		"daily cuts":       {time.Minute, 24 * time.Hour, 100, tick, holdMin},
		"longest hold":     {time.Minute, 200 * s, 2, tick, forgiveness * scoreMax},
	} {
		t.Run(name, func(t *testing.T) {
			var link score
			now := time.Unix(0, 0)
			for range tc.outages {
				now = now.Add(tc.up)
				for range tc.down / tc.sample {
					link.addBad(now, now.Add(tc.sample))
					now = now.Add(tc.sample)
				}
			}
			var held time.Duration
			for link.isCut(now.Add(held)) {
				held += s
			}
			require.Equal(t, tc.held, held)
		})
	}
}

func TestOnlyAnInterruptedFlowNeedsAnExtraProbe(t *testing.T) {
	// Each character is a tick: "b" if bytes have just arrived, and "." if not.
	for ticks, want := range map[string]int{"bbbbbbbb": 0, "........": 0, "b...b...": 0, "bbb.....": 1, "bb.bb.b.": 2} {
		var l link
		probes := 0
		for _, c := range ticks {
			if l.noteSilence(map[rune]time.Duration{'b': 0, '.': tick}[c]) {
				probes++
			}
		}
		require.Equal(t, want, probes, ticks)
	}
}
