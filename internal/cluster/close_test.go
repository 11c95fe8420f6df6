package cluster_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// All nodes close concurrently while group members have marked records. The marks are committed.
func TestConcurrentCloseCommitsMarks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for n := range int32(6) {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: n, Value: []byte("v")})
			require.NoError(t, err)
		}
		var members []*leat.ConsumerGroup
		for id := 1; id <= c.Len(); id++ {
			g, err := c.Node(id).JoinGroup(t.Context(), "g", []string{"t"})
			require.NoError(t, err)
			members = append(members, g)
		}
		read := make(chan leat.Record, 6*len(members)) // a rebalance may deliver a record again
		for _, g := range members {
			go func() { // ends with the member
				for {
					rs, err := g.Poll(t.Context(), 1)
					if err != nil {
						return
					}
					g.Mark(rs[0])
					read <- rs[0]
				}
			}()
		}
		seen := make(map[int32]bool)
		for len(seen) < 6 {
			select {
			case r := <-read:
				seen[r.Partition] = true
			case <-time.After(30 * time.Second):
				require.Fail(t, "the group does not read", "%v", seen)
			}
		}
		for i, err := range onAll(c, func(_ int, l *leat.Log) error { return l.Close() }) {
			require.NoError(t, err, "node %d", i+1)
		}
		for id := 1; id <= c.Len(); id++ {
			c.Stop(id) // already closed
		}
		c.Start(1, 2, 3)
		offsets, err := c.Node(2).GroupOffsets(t.Context(), "g")
		require.NoError(t, err)
		require.Len(t, offsets, 6)
		for tp, o := range offsets {
			require.Equal(t, leat.Offset(1), o.Offset, "%v", tp)
		}
	})
}

// Closing a node before its listener starts serving returns no error.
func TestCloseBeforeServing(t *testing.T) {
	t.Parallel()
	ls := listen.NewListeners(core.New(nil, local.Machine{}, core.Config{ClientListen: "127.0.0.1:0"}))
	require.NoError(t, ls.Bind())
	log := leattest.New(t)
	ls.Serve(func(ctx context.Context, _ string, ln net.Listener) error {
		<-ctx.Done() // serving begins only after the cancellation
		return log.ServeKafka(ctx, ln)
	})
	require.NoError(t, ls.Close())
}
