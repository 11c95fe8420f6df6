package clockguard

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/fakeclock"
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
