package clockguard

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/fakeclock"
)

// Release 0.5.0 wrote these values, one after the other. It ran for a day from start, for a day with a clock a year behind,
// for a day with the right time, and for ten minutes with a clock a year ahead.
const (
	storedBehind    = `{"wall":1862092800000,"setbacks":[{"from":1862006340000,"to":1862092800000,"origin":1893542340000,"low":1862092800000,"reached":1893628800000,"size":31536000000,"age":86400000}],"uncorrected":{"from":1893455940000,"to":1893456000000},"swept":1893456000000,"steady":172800000}`
	storedCorrected = `{"wall":1893715200000,"corrections":[{"from":1862006340000,"to":1862092800000,"by":31536000000,"end":1893628800000}],"swept":1893456000000,"steady":259200000}`
	storedAhead     = `{"wall":1925251800000,"gaps":[{"from":1925251140000,"size":31536000000,"age":600000,"step":true}],"corrections":[{"from":1862006340000,"to":1862092800000,"by":31536000000,"end":1893628800000}],"swept":1893456000000,"steady":259800000}`
	storedWasAhead  = `{"wall":1893715800000,"corrections":[{"from":1862006340000,"to":1862092800000,"by":31536000000,"end":1893628800000}],"ahead":[{"from":1925251140000,"to":1925251860000,"by":0,"end":1893715800000}],"swept":1893456000000,"steady":259800000}`
)

// stampBehind is the first timestamp of the clock that was behind.
var stampBehind = start.Add(day - year)

func upgradedMachine(t *testing.T, value string, now time.Time) *machine {
	m := &machine{t: t, clock: fakeclock.NewManual(now), disk: memStore{value: []byte(value), existed: true}}
	m.open()
	return m
}

func TestUpgradeKeepsLifetimes(t *testing.T) {
	const last = 3*day + 10*time.Minute
	for name, c := range map[string]struct {
		value        string
		ran, skew    time.Duration
		whileStopped bool // the clock is corrected
	}{
		"behind":                          {storedBehind, 2 * day, -year, false},
		"behind, corrected while stopped": {storedBehind, 2 * day, -year, true},
		"corrected":                       {storedCorrected, 3 * day, 0, false},
		"ahead":                           {storedAhead, last, year, false},
		"ahead, corrected while stopped":  {storedAhead, last, year, true},
		"was ahead":                       {storedWasAhead, last, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := upgradedMachine(t, c.value, start.Add(c.ran+c.skew))
			require.False(t, m.Due(start, c.ran+time.Second))
			if c.whileStopped {
				m.restart(-c.skew)
			} else {
				m.step(-c.skew)
			}
			m.run(day)
			m.restart(0)
			for stamp, age := range map[time.Time]time.Duration{start: c.ran + day, stampBehind: c.ran} {
				require.True(t, m.Due(stamp, age))
				require.False(t, m.Due(stamp, age+time.Second))
			}
		})
	}
}

func TestUpgradeExpiresTimestampsOfAClockThatWasAhead(t *testing.T) {
	m := upgradedMachine(t, storedWasAhead, start.Add(3*day+10*time.Minute))
	m.run(day)
	require.True(t, m.Due(start.Add(3*day+year), day))
	require.False(t, m.Due(start.Add(3*day+year), day+time.Second))
}

func TestWipedNodeInheritsOldCorrections(t *testing.T) {
	c := newCluster(t)
	c.run(3 * day)
	for _, n := range c.nodes {
		c.stop(n)
		n.disk = memStore{}
		if n == c.nodes[0] {
			n.disk = memStore{value: []byte(storedCorrected), existed: true}
		}
		c.start(n)
	}
	c.requireAge(stampBehind, 2*day)
}
