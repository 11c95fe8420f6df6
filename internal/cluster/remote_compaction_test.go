package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
)

// During a long compaction, a node responds with Running, forgets the request, and closes.
func TestRemoteCompactionOutlastsRPC(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNodes(t, 2)
		asking, busy := c.nodes[0], c.nodes[1]
		topic := createTopic(t, asking, engine.NewTopic{Name: "t", Number: 1})
		turn := make(chan struct{})
		h := busy.host.(*testHost)
		h.compact = func(ctx context.Context) (engine.Compacted, error) {
			select {
			case <-turn:
				return engine.Compacted{Partitions: 1}, nil
			case <-ctx.Done():
				return engine.Compacted{}, ctx.Err()
			case <-h.ctx.Done():
				return engine.Compacted{}, engine.ErrClosed
			}
		}
		jobs := &busy.compactions
		job := func() (string, *remoteCompaction) {
			jobs.mu.Lock()
			defer jobs.mu.Unlock()
			for id, job := range jobs.by {
				return id, job
			}
			return "", nil
		}
		type result struct {
			engine.Compacted
			err error
		}
		done := make(chan result, 1)
		compact := func(ctx context.Context) {
			res, err := asking.Compact(ctx, topic.id)
			done <- result{res, err}
		}
		go compact(t.Context())
		var id string
		var first *remoteCompaction
		require.Eventually(t, func() bool { id, first = job(); return first != nil }, 20*time.Second, time.Millisecond)
		short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		reply, err := busy.serveCompact(short, compactRequest{ID: id, Topic: topic.id, Partitions: []int32{0}})
		require.NoError(t, err)
		require.True(t, reply.Running)
		jobs.forget(id, first)
		require.Eventually(t, func() bool { _, again := job(); return again != nil }, 20*time.Second, time.Millisecond)
		close(turn)
		require.Equal(t, result{Compacted: engine.Compacted{Partitions: 1}}, <-done)
		<-first.done
		require.NoError(t, first.err)
		_, last := job()
		require.Nil(t, last)

		// The compaction ends when the caller disappears or the node closes.
		turn = nil
		ctx, cancel := context.WithCancel(t.Context())
		go compact(ctx)
		require.Eventually(t, func() bool { _, first = job(); return first != nil }, 20*time.Second, time.Millisecond)
		cancel()
		require.ErrorIs(t, (<-done).err, context.Canceled)
		c.stop(1)
		<-first.done
		require.ErrorIs(t, first.err, engine.ErrClosed)
	})
}
