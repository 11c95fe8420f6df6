package clockguard

import (
	"encoding/json"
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

	voteCorrected = `{"wall":1893715200000,"age":3600000,"behind":[{"from":1862006340000,"to":1862092800000,"by":31536000000,"end":1893628800000}],"no_setback":true}`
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

// without returns a JSON object without some fields.
func without(t *testing.T, object []byte, names ...string) string {
	var fields map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(object, &fields))
	for _, name := range names {
		delete(fields, name)
	}
	out, err := json.Marshal(fields)
	require.NoError(t, err)
	return string(out)
}

func TestRollbackFindsItsFields(t *testing.T) {
	m := newMachine(t, memStore{})
	saved := func() string {
		m.Save()
		return without(t, m.disk.value, "history", "dip", "uncorrected")
	}
	m.run(day)
	m.step(-year)
	m.run(day)
	require.JSONEq(t, `{"wall":1862092800000,"swept":1893456000000,"steady":172800000,
		"setbacks":[{"from":0,"to":1893542400000,"low":0,"reached":1893628800000,"age":3600000}]}`, saved())
	m.step(year)
	m.run(day)
	require.JSONEq(t, storedCorrected, saved())

	// Release 0.5.0 discards the whole value if a list is too long, or a gap is negative.
	m = upgradedMachine(t, storedCorrected, m.clock.Now())
	for range 2 * correctionsMax {
		m.step(-time.Hour)
		m.step(day)
		m.run(time.Second)
	}
	var s stored
	require.NoError(t, json.Unmarshal([]byte(saved()), &s))
	require.True(t, s.window.valid())
	require.True(t, s.legacyState.valid())
	require.GreaterOrEqual(t, s.Corrections.Latest(stampBehind.UnixMilli()), start.Add(day).UnixMilli())
}

func TestVoteHasTheFieldsOfOldNodes(t *testing.T) {
	c := newCluster(t)
	c.run(day)
	c.setClocks(-year)
	c.run(day)
	c.setClocks(0)
	c.run(day)
	encoded, err := json.Marshal(c.nodes[0].Vote())
	require.NoError(t, err)
	require.JSONEq(t, `{"wall":1893715200000,"age":3600000,"standing":1,
		"behind":[{"from":1862006220000,"to":1862092920000,"by":31536000000,"end":1893628800000}]}`, without(t, encoded, "history"))
}

func TestNodeUsesTheCorrectionsOfOldNodes(t *testing.T) {
	var old Vote
	require.NoError(t, json.Unmarshal([]byte(voteCorrected), &old))
	g, votes := New(fakeclock.NewManual(start.Add(3*day)), nil), 2
	g.Join(func(bool) Poll { return Poll{Votes: []Vote{old, old}[:votes], Peers: 2} })
	for range 2 {
		require.True(t, g.Due(stampBehind, 2*day))
		require.False(t, g.Due(stampBehind, 2*day+time.Second))
		votes = 0
		g.renew(g.agreed.Load())
	}
}

func TestNodeIgnoresOldCorrectionThatEndsInTheFuture(t *testing.T) {
	var old Vote
	require.NoError(t, json.Unmarshal([]byte(voteCorrected), &old))
	right := Vote{Wall: start.UnixMilli(), Age: grace}
	g := New(fakeclock.NewManual(start), nil)
	g.Join(func(bool) Poll { return Poll{Votes: []Vote{old, right}, Peers: 2} })
	require.True(t, g.Due(stampBehind, 300*day))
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

func TestTieCorrectsTimestampsAcrossReleases(t *testing.T) {
	behind, right := Vote{Wall: start.Add(-year).UnixMilli()}, Vote{Wall: start.UnixMilli()}
	tied := New(fakeclock.NewManual(start), nil)
	tied.Join(func(bool) Poll { return Poll{Votes: []Vote{behind}, Peers: 2} })
	right.legacyVote = tied.Vote().legacyVote

	third := New(fakeclock.NewManual(start), nil)
	third.Join(func(bool) Poll { return Poll{Votes: []Vote{behind, right}, Peers: 2} })
	require.Equal(t, right.Wall, third.Read().Latest(behind.Wall))
}
