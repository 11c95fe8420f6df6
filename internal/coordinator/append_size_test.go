package coordinator

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Deleting a large group takes several appends.
func TestDeleteGroupInSeveralAppends(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.MaxBatchBytes = 4_000 })
	defer w.close(t)
	w.topics.set("t", 500)
	ctx := t.Context()
	for p := range int32(500) {
		_, err := w.c.CommitOffsets(ctx, CommitRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Partition: p, Offset: 1}}})
		require.NoError(t, err)
	}
	before := w.log.appendCount()
	require.NoError(t, w.c.DeleteGroup(ctx, "g", Origin{}))
	require.Greater(t, w.log.appendCount(), before+3)
	require.NotContains(t, w.replayed(t), "group")
	w.log.compact(false)
	require.Empty(t, w.log.entries)
}

// A request that is rejected as too large deletes nothing.
func TestDeleteTooManyOffsets(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.MaxBatchBytes = 1000 })
	defer w.close(t)
	w.topics.set("t", 1)
	w.topics.set("u", 100)
	all := []TopicPartitions{{Topic: "t", Partitions: []int32{0}}, {Topic: "u"}}
	for p := range int32(100) {
		_, err := w.c.ResetOffsets(t.Context(), ResetRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t"}, {Topic: "u", Partition: p}}})
		require.NoError(t, err)
		all[1].Partitions = append(all[1].Partitions, p)
	}
	_, err := w.c.DeleteOffsets(t.Context(), DeleteRequest{Group: "g", Partitions: all})
	require.ErrorIs(t, err, ErrInvalidRequest)
	got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g"})
	require.NoError(t, err)
	require.Len(t, got, 101)
}

// boundedLog rejects oversized appends, as a cluster's log does.
type boundedLog struct {
	*memLog
	maxBytes int
}

func (l boundedLog) Append(ctx context.Context, records []KV) error {
	size := 0
	for _, kv := range records {
		size += kv.Bytes()
	}
	if size > l.maxBytes {
		return fmt.Errorf("%d bytes, %d are allowed", size, l.maxBytes)
	}
	return l.memLog.Append(ctx, records)
}

// A topic that all groups consume gains partitions, and then all sessions expire. The changes take
// several appends, none of them oversized.
func TestManyGroupsChangeAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w *world
		w = newWorld(t, func(o *Options) {
			o.MaxBatchBytes = 2_000
			o.Logs = func(context.Context, int32) (Log, error) { return boundedLog{w.log, 4_000}, nil }
		})
		defer w.close(t)
		w.topics.set("t", 10)
		const groups = 100
		join := func(n int) HeartbeatResponse {
			resp, err := w.c.Heartbeat(t.Context(), HeartbeatRequest{Group: fmt.Sprint("g", n), Member: "m", Topics: []string{"t"}, RebalanceTimeout: minute})
			require.NoError(t, err)
			return resp
		}
		for n := range groups {
			join(n)
		}
		w.topics.set("t", 20)
		synctest.Wait()
		for n := range groups {
			require.Len(t, join(n).Assignment.Topics[0].Partitions, 20)
		}
		time.Sleep(minute)
		synctest.Wait()
		list, err := w.c.ListGroups(t.Context(), ListFilter{States: []State{StateEmpty}})
		require.NoError(t, err)
		require.Len(t, list, groups)
	})
}
