package dialed

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestPollsShorterThanRoundTripRebalance(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{Partitions: 2})
		fixture.Produce(t, s.log, "in", 0, "a")
		fixture.Produce(t, s.log, "in", 1, "b")
		s.net.SlowAll(faultnet.Conditions{Latency: 60 * time.Millisecond})
		g, read := fixture.JoinGroup(t, s.dial("a"), "group", list("in"), leat.WithAutoCommit(0)), 0
		pollBriefly := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			rs, err := g.Poll(ctx, 2)
			if err != nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			g.Mark(rs...)
			read += len(rs)
		}
		await(t, "the records", func() bool { pollBriefly(); return read == 2 })
		fixture.JoinGroup(t, s.log, "group", list("in"))
		await(t, "the revocation", func() bool { pollBriefly(); return len(g.Assignment()) == 1 })
	})
}
