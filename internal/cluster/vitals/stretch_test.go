package vitals

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestStretchFollowsTheFastestQuorum(t *testing.T) {
	for millis, want := range map[[3]time.Duration]int64{
		{1, 1, 1}: 0, {700, 1, 1}: 0, {1, 700, 1}: 0, {9000, 9000, 9000}: 0,
		{300, 300, 300}: 2, {700, 300, 1}: 2, {1, 700, 700}: 3, {700, 700, 700}: 3,
	} {
		now, own := time.Unix(1000, 0), judge{self: 1, dir: "d", live: []base.NodeID{2, 3}, peers: make(map[base.NodeID]*peer)}
		for i, j := range []*judge{&own, {self: 2, dir: "d"}, {self: 3, dir: "d"}} {
			for range 20 {
				j.observe(sample{fsync: millis[i] * time.Millisecond, probed: true}, now)
			}
			if j != &own {
				own.hear(j.status(now), now)
			}
		}
		require.Equal(t, want, own.stretch(now), "%d", millis)
	}
}
