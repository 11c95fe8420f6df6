package clockguard

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/fakeclock"
)

func TestNewNodeLearnsTheCorrectionsOfAMajority(t *testing.T) {
	const now, ahead = int64(1e12), 1000 * grace
	knows := Vote{Wall: now, Ahead: Corrections{{From: now + ahead, To: now + ahead, By: -ahead, End: now}}}
	for want, votes := range map[int64][]Vote{now: {knows, knows}, now + ahead: {knows, {Wall: now}}} {
		g := New(fakeclock.NewManual(time.UnixMilli(now)), nil)
		g.Join(func(bool) Poll { return Poll{Votes: votes, Peers: 2} })
		require.Equal(t, want, g.Read().Latest(now+ahead))
	}
}

func TestNodeAdoptsPastCorrectionsOfClocksThatWereBehind(t *testing.T) {
	const now, stamp = int64(1e12), 1000 * grace
	for end, want := range map[int64]int{now: 1, now + grace: 0} {
		knows := Vote{Wall: now, Behind: Corrections{{From: stamp, To: stamp, By: end - stamp, End: end}}}
		g := New(fakeclock.NewManual(time.UnixMilli(now)), nil)
		g.Join(func(bool) Poll { return Poll{Votes: []Vote{knows, knows}, Peers: 2} })
		require.Len(t, g.Read().Corrections, want)
	}
}

func TestStartingNodeBreaksATieByStanding(t *testing.T) {
	const now, off = int64(1e12), 1000 * grace
	// start returns the Guard of a node whose clock showed now when it stopped.
	start := func(wall int64, peers ...Vote) *Guard {
		clock := fakeclock.NewManual(time.UnixMilli(now))
		g := New(clock, nil)
		clock.Jump(duration(wall - now))
		g.Join(func(bool) Poll { return Poll{Votes: peers, Peers: 2} })
		return g
	}
	running, starting := start(now, Vote{Wall: now}).Vote(), Vote{Wall: now}
	for name, c := range map[string]struct {
		wall int64
		peer Vote
	}{
		"behind a running node":  {now - off, running},
		"ahead of a running one": {now + off, running},
		"behind its stored time": {now - off, starting},
		"the peer is behind":     {now, start(now - off).Vote()},
		"the peer is outvoted":   {now, start(now+off, running, running).Vote()},
	} {
		g := start(c.wall, c.peer)
		require.Equal(t, now, g.Read().Wall, name)
		require.GreaterOrEqual(t, g.Stamp(time.UnixMilli(c.wall)).UnixMilli(), now, name)
	}
}

// Two nodes start with different clocks while the third is down. Each stamps records by its own clock.
func TestRecordsOfAnUndecidedTieGetTheirTrueLifetime(t *testing.T) {
	const now, off, lasts = int64(1e12), 1000 * grace, 3 * grace
	for name, wrong := range map[string]int64{"behind": now - off, "ahead": now + off} {
		var clocks []*fakeclock.Manual
		var guards []*Guard
		start := func(wall int64) {
			clocks = append(clocks, fakeclock.NewManual(time.UnixMilli(wall)))
			guards = append(guards, New(clocks[len(guards)], nil))
		}
		join := func(g *Guard) {
			g.Join(func(bool) Poll {
				p := Poll{Peers: 2}
				for _, peer := range guards {
					if peer != g {
						p.Votes = append(p.Votes, peer.Vote())
					}
				}
				return p
			})
		}
		start(wrong)
		start(now)
		join(guards[0])
		join(guards[1])
		for range lasts / agreementAgeMax {
			for _, c := range clocks {
				c.Advance(duration(agreementAgeMax))
			}
			for _, g := range guards {
				g.renew(g.agreed.Load())
				require.Empty(t, g.Read().Corrections, "deletion follows the earlier clock during the tie")
			}
		}
		start(now + lasts)
		join(guards[2]) // before the others have seen its vote
		for _, g := range slices.Backward(guards) {
			g.renew(g.agreed.Load())
			for _, after := range []int64{0, lasts} {
				require.Equal(t, now+after, g.Read().Latest(min(wrong, now)+after), name)
			}
			require.Nil(t, g.Vote().Tie, name)
		}
	}
}

// A node's clock steps back to the time of its peers, and a day later ahead again.
func TestMajorityRefutesSetbackOfOutvotedClock(t *testing.T) {
	const by = 50 * day
	ahead := func(m, _ *machine) { m.step(by) }
	for name, c := range map[string]struct {
		before  func(m, peer *machine)
		back    func(*machine, time.Duration)
		peers   int // two of them vote
		refuted bool
	}{
		"corrected by a step":    {ahead, (*machine).step, 2, true},
		"corrected by a restart": {ahead, (*machine).restart, 2, true},
		"too few witnesses":      {ahead, (*machine).step, 3, false},
		"the peers fell behind":  {func(_, peer *machine) { peer.step(-by) }, (*machine).step, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			m, peer := newMachine(t, memStore{}), newMachine(t, memStore{})
			runForADay := func() {
				m.Join(func(bool) Poll { return Poll{Votes: []Vote{peer.Vote(), peer.Vote()}, Peers: c.peers} })
				m.clock.Advance(day)
				peer.clock.Advance(day)
				m.Read()
			}
			c.before(m, peer)
			runForADay()
			c.back(m, -by)
			stamp := m.clock.Now()
			runForADay()
			m.step(by)
			require.Equal(t, c.refuted, m.Due(stamp, day))
		})
	}
}

func TestNewNodesDoNotRefuteSetback(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(-year)
	stamp := m.clock.Now()
	m.Join(func(bool) Poll {
		v := New(m.clock, nil).Vote()
		return Poll{Votes: []Vote{v, v}, Peers: 2}
	})
	m.step(year)
	require.False(t, m.Due(stamp, day))
}

func TestClockAheadDuringPartialPolls(t *testing.T) {
	m, votes, skew := newMachine(t, memStore{}), 2, time.Duration(0)
	m.Join(func(bool) Poll {
		now := m.clock.Now()
		return Poll{Votes: []Vote{{Wall: now.UnixMilli()}, {Wall: now.Add(skew).UnixMilli()}}[:votes], Peers: 2}
	})
	votes = 0
	m.run(8 * time.Hour)
	stamp := m.clock.Now().Add(year - 4*time.Hour) // no poll sees this error
	votes, skew = 2, year
	m.run(8 * time.Hour)
	m.run(16*time.Hour - time.Second)
	require.False(t, m.Due(stamp, day))
	m.run(8*time.Hour + time.Second)
	require.True(t, m.Due(stamp, day))
}
