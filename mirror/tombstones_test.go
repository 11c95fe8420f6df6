package mirror_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/mirror"
)

// flushMissing is flush for a mirror that may have missed deletions, which it then reports as an error.
func (m *running) flushMissing(missing bool) {
	m.t.Helper()
	var want error
	if missing {
		want = mirror.ErrDeletionsMissing
	}
	require.ErrorIs(m.t, m.tryFlush(5*time.Minute), want)
	require.ErrorIs(m.t, m.Status().Err(), want)
	require.Equal(m.t, missing, m.partition(0).DeletionsMissing)
}

func TestSourceKeepsTombstoneForStoppedMirror(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		w.source.put("a", "1")
		m := w.start()
		m.flush()
		m.stop()
		w.source.put("a", "overwritten")
		w.source.write(leat.Record{Topic: "in", Key: []byte("a")})
		w.source.put("b", "2")
		w.source.compact()
		time.Sleep(26 * time.Hour)
		w.source.compact()
		w.start().flushMissing(false)
		assert.Equal(t, []string{"1", "", "2"}, w.target.copies(0))
	})
}

func TestTombstoneRemovedDuringShortOutageIsReported(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		w.source.put("a", "1")
		m := w.start()
		m.flush()
		m.stop()
		w.source.write(leat.Record{Topic: "in", Key: []byte("a")})
		w.source.put("b", "2")
		require.NoError(t, w.source.AlterTopic(t.Context(), "in", func(c *leat.TopicConfig) { c.DeleteRetention = leat.AtOnce }))
		w.source.compact()
		time.Sleep(time.Second)
		w.source.compact()
		require.NoError(t, w.source.AlterTopic(t.Context(), "in", func(c *leat.TopicConfig) { c.DeleteRetention = 0 }))
		w.start().flushMissing(true)
		assert.Equal(t, []string{"1", "2"}, w.target.copies(0), "the tombstone is gone")
	})
}

func TestInterruptedFirstCopyNeedsNoOlderTombstone(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: time.Minute})
		w.source.put("a", "1")
		w.source.put("b", "2")
		w.source.write(leat.Record{Topic: "in", Key: []byte("x")})
		w.source.put("c", "3")
		w.source.compact()
		time.Sleep(2 * time.Minute)
		w.source.compact()
		interrupted := errors.New("interrupted")
		m := w.start(func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				if r.Offset > 0 {
					return false, interrupted
				}
				return true, nil
			}
		})
		require.ErrorIs(t, m.tryFlush(time.Minute), interrupted)
		m.stop()
		time.Sleep(2 * time.Minute)
		w.start().flushMissing(false)
		assert.Equal(t, []string{"1", "2", "3"}, w.target.copies(0))
	})
}

func TestDeletedMarkerIsNotLost(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "1")
		m := w.start()
		m.flush()
		m.stop()
		client := w.source.client(kgo.TransactionalID("x"))
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "in"}).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), kgo.TryAbort))
		time.Sleep(time.Second)
		require.NoError(t, fixture.Partition(t, w.source.Log, "in", 0).DeleteRecords(t.Context(), 3))
		w.source.add(0, "2")
		m = w.start()
		m.flush()
		assert.Equal(t, []string{"1", "2"}, w.target.copies(0))
		assert.Zero(t, m.partition(0).Lost)
	})
}
