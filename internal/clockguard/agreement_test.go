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
