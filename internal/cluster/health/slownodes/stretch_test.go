package slownodes

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestStretchFollowsTheFastestQuorum(t *testing.T) {
	for millis, want := range map[[3]time.Duration]int{
		{1, 1, 1}: 0, {700, 1, 1}: 0, {1, 700, 1}: 0, {12000, 12000, 12000}: 0,
		{3000, 1, 1}: 0, {3000, 3000, 3000}: 4, {8000, 8000, 8000}: 5,
		{300, 300, 300}: 2, {700, 300, 1}: 2, {1, 700, 700}: 3, {700, 700, 700}: 3,
	} {
		now, own := time.Unix(1000, 0), judge{self: 1, dir: "d", live: []base.NodeID{2, 3}, peers: make(map[base.NodeID]*peer)}
		for i, j := range []*judge{&own, {self: 2, dir: "d"}, {self: 3, dir: "d"}} {
			for range 20 {
				j.observe(sample{fsync: millis[i] * time.Millisecond, lastSync: millis[i] * time.Millisecond, probed: true}, now)
			}
			if j != &own {
				own.hear(j.status(now), now)
			}
		}
		require.Equal(t, want, own.doublings(now), "%d", millis)
	}
}

func TestHungDisksStretchNothing(t *testing.T) {
	now, j := time.Unix(1000, 0), judge{self: 1, dir: "d"}
	for waited := time.Second; waited < 2*hungMax; waited += time.Second {
		j.observe(sample{fsync: waited, lastSync: time.Millisecond, probed: true}, now)
		require.Zero(t, j.doublings(now), "after %v", waited)
	}
}

func TestSilentPeerIsInNoQuorum(t *testing.T) {
	for name, tc := range map[string]struct {
		fsync  time.Duration
		silent []base.NodeID
		slow   bool
	}{
		"slow disk, peers not polled": {fsync: time.Second},
		"slow disk, dead peer":        {fsync: time.Second, silent: []base.NodeID{2}, slow: true},
		"fast disk, dead peer":        {fsync: time.Millisecond, silent: []base.NodeID{2}},
		"slow disk, isolated":         {fsync: time.Second, silent: []base.NodeID{2, 3}},
	} {
		now, j := time.Unix(1000, 0), judge{self: 1, dir: "d", live: []base.NodeID{2, 3}, peers: make(map[base.NodeID]*peer)}
		for range 20 {
			j.observe(sample{fsync: tc.fsync, lastSync: tc.fsync, probed: true}, now)
		}
		for _, id := range tc.silent {
			j.peer(id).missed = now
		}
		require.Equal(t, tc.slow, j.slowQuorum(false, now), name)
		require.Equal(t, tc.slow, j.doublings(now) > 0, name)
	}
}
