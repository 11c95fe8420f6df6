package cleanup_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/cleanup"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/engine"
)

// During a long compaction, a node responds with Running, forgets the request, and closes.
func TestRemoteCompactionOutlastsRPC(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 2)
		asking, busy := c.Nodes[0], c.Nodes[1]
		topic := clustertest.CreateTopic(t, asking, engine.NewTopic{Name: "t", Number: 1})
		proceed := make(chan struct{})
		h := busy.Core.Host.(*clustertest.Host)
		h.OnCompact = func(ctx context.Context) (engine.Compacted, error) {
			select {
			case <-proceed:
				return engine.Compacted{Partitions: 1}, nil
			case <-ctx.Done():
				return engine.Compacted{}, ctx.Err()
			case <-h.Context().Done():
				return engine.Compacted{}, engine.ErrClosed
			}
		}
		cleaner := busy.Parts.Cleaner
		job := cleaner.AnyCompaction
		type result struct {
			engine.Compacted
			err error
		}
		done := make(chan result, 1)
		compact := func(ctx context.Context) {
			res, err := asking.Compact(ctx, topic.ID)
			done <- result{res, err}
		}
		go compact(t.Context())
		var id string
		var first *cleanup.RemoteCompaction
		require.Eventually(t, func() bool { id, first = job(); return first != nil }, 20*time.Second, time.Millisecond)
		short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		reply, err := cleaner.ServeCompact(short, cleanup.CompactRequest{ID: id, Topic: topic.ID, Partitions: []int32{0}})
		require.NoError(t, err)
		require.True(t, reply.Running)
		cleaner.Forget(id, first)
		require.Eventually(t, func() bool { _, again := job(); return again != nil }, 20*time.Second, time.Millisecond)
		close(proceed)
		require.Equal(t, result{Compacted: engine.Compacted{Partitions: 1}}, <-done)
		require.NoError(t, first.Wait())
		_, last := job()
		require.Nil(t, last)

		// The compaction ends when the caller disappears or the node closes.
		proceed = nil
		ctx, cancel := context.WithCancel(t.Context())
		go compact(ctx)
		require.Eventually(t, func() bool { _, first = job(); return first != nil }, 20*time.Second, time.Millisecond)
		cancel()
		require.ErrorIs(t, (<-done).err, context.Canceled)
		c.Stop(1)
		require.ErrorIs(t, first.Wait(), engine.ErrClosed)
	})
}
