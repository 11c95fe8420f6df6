package clockguard

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/fakeclock"
)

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
				require.Equal(t, min(wrong, now), g.Read().Latest(min(wrong, now)), "deletion follows the earlier clock during the tie")
			}
		}
		start(now + lasts)
		join(guards[2]) // before the others have seen its vote
		for _, g := range slices.Backward(guards) {
			g.renew(g.agreed.Load())
			for _, after := range []int64{0, lasts} {
				require.Equal(t, now+after, g.Read().Latest(min(wrong, now)+after), name)
			}
		}
	}
}

func TestNewNodesDoNotReplaceTheHistory(t *testing.T) {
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
