package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// The removed node of two loses power while Raft still needs its vote.
func TestRecoverFromAnInterruptedRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := simcluster.New(t, 1, simcluster.Options{}), t.Context()
		c.Start(1)
		l := c.Node(1)
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t"})
		require.NoError(t, err)
		c.AddNode()
		time.Sleep(5 * time.Second) // it becomes a voter
		require.NoError(t, l.DrainNode(ctx, 2))
		c.Network().SlowAll(faultnet.Conditions{Latency: 10 * time.Millisecond})
		removed := make(chan error, 1)
		go func() { removed <- l.RemoveNode(ctx, 2) }()
		for nodes := 2; nodes == 2; time.Sleep(time.Millisecond) {
			info, err := l.ClusterInfo(ctx)
			require.NoError(t, err)
			nodes = len(info.Nodes)
		}
		c.Kill(2)
		require.NoError(t, <-removed)
		c.Stop(1)

		_, err = leat.Recover(ctx, c.PowerOn(1), leat.RecoverConfig{Lost: []uint64{2}, Execute: true})
		require.NoError(t, err)
		c.Start(1)
		require.Len(t, readAll(t, c.Node(1), "t", 1), 1)
		_, err = c.Node(c.AddNode()).CreateTopic(ctx, "u", leat.TopicConfig{ReplicationFactor: 2})
		require.NoError(t, err)
	})
}
