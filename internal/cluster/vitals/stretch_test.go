package vitals

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestStretchFollowsTheFastestQuorum(t *testing.T) {
	for millis, want := range map[[3]time.Duration]int64{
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
		require.Equal(t, want, own.stretch(now), "%d", millis)
	}
}

func TestHungDisksStretchNothing(t *testing.T) {
	now, j := time.Unix(1000, 0), judge{self: 1, dir: "d"}
	for waited := time.Second; waited < 2*hungMax; waited += time.Second {
		j.observe(sample{fsync: waited, lastSync: time.Millisecond, probed: true}, now)
		require.Zero(t, j.stretch(now), "after %v", waited)
	}
}
