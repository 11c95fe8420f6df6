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
