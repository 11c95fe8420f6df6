package coordinator

import (
	"testing"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/stretchr/testify/require"
)

// connectedAt is the origin of a request that arrived as soon as its connection was accepted.
func connectedAt(client string, at time.Time) Origin {
	return Origin{Client: client, Arrival: base.Arrival{Connected: at, Confirmed: at, Drained: at, Received: at}}
}

// A commit never replaces one that was sent after it.
func TestLateCommits(t *testing.T) {
	t.Parallel()
	began := time.Now().Add(-time.Hour)
	at := func(seconds int) Origin {
		return connectedAt("c@host", began.Add(time.Duration(seconds)*time.Second))
	}
	w := newWorld(t, nil)
	defer func() { w.close(t) }()
	w.topics.set("t", 3)
	commit := func(member string, epoch int32, from Origin, partition int32, offset int64) error {
		_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Member: member, Epoch: epoch, Origin: from,
			Offsets: []OffsetCommit{{Topic: "t", Partition: partition, Offset: base.Offset(offset), LeaderEpoch: -1}}})
		return err
	}
	committed := func(partition int32) int64 {
		got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g", Partitions: []TopicPartitions{{Topic: "t", Partitions: []int32{partition}}}})
		require.NoError(t, err)
		return int64(got[0].Offset)
	}

	// One client, several connections.
	require.NoError(t, commit("", -1, at(1), 0, 5))
	require.NoError(t, commit("", -1, at(2), 0, 9))
	require.ErrorIs(t, commit("", -1, at(1), 0, 5), ErrLate)
	require.ErrorIs(t, commit("", -1, at(1), 0, 12), ErrLate, "it would skip records")
	require.ErrorIs(t, commit("", -1, at(1), 0, 9), ErrLate, "later commits on its connection would pass")
	require.NoError(t, commit("", -1, at(1), 1, 5), "another partition")
	require.EqualValues(t, 9, committed(0))
	require.NoError(t, commit("", -1, at(2), 0, 3), "a consumer may go back")
	pooled := at(1)
	pooled.Confirmed, pooled.Received = at(3).Connected, at(3).Connected
	require.NoError(t, commit("", -1, pooled, 0, 2), "the older connection is still open")
	require.ErrorIs(t, commit("", -1, at(2), 0, 3), ErrLate, "the newer connection may be the abandoned one")
	other := at(0)
	other.Client = "other@host"
	require.NoError(t, commit("", -1, other, 0, 4), "the order of two clients is unknown")
	require.NoError(t, commit("", -1, Origin{}, 0, 5), "in this process")

	// A group member.
	resp, err := w.c.Heartbeat(t.Context(), HeartbeatRequest{Group: "g", Member: "m", Topics: []string{"t"}, RebalanceTimeout: minute})
	require.NoError(t, err)
	require.NoError(t, commit("m", resp.Epoch, at(3), 0, 20))
	late := at(2)
	late.Client = "it calls itself another way@host"
	require.ErrorIs(t, commit("m", resp.Epoch, late, 0, 10), ErrLate)

	// After a reload, the committer is unknown.
	w.log.failNext(false)
	require.ErrorIs(t, commit("m", resp.Epoch, at(3), 0, 21), ErrNotAvailable)
	require.ErrorIs(t, commit("m", resp.Epoch, at(2), 0, 10), ErrLate)
	now := time.Since(began)
	fresh := func(after time.Duration) Origin { return connectedAt("c@host", began.Add(now+after)) }
	require.NoError(t, commit("m", resp.Epoch, fresh(0), 0, 21))

	// Another node was the coordinator and accepted newer commits.
	w.c.Unload(0)
	w.log.since = fresh(time.Hour).Connected
	require.ErrorIs(t, commit("m", resp.Epoch, fresh(time.Minute), 0, 10), ErrLate)
	open := fresh(time.Minute)
	open.Confirmed = w.log.since
	require.ErrorIs(t, commit("m", resp.Epoch, open, 0, 10), base.ErrUnordered, "a client may abandon it and stay connected")
	require.EqualValues(t, 21, committed(0))
	require.NoError(t, commit("m", resp.Epoch, open, 0, 22), "forwards")
	require.NoError(t, commit("m", resp.Epoch, open, 0, 10), "it undoes nothing of the other coordinator's")
	require.NoError(t, commit("m", resp.Epoch, fresh(time.Hour), 0, 22))

	// The same applies to requests that delete offsets.
	_, err = w.c.Heartbeat(t.Context(), HeartbeatRequest{Group: "g", Member: "m", Epoch: LeaveEpoch})
	require.NoError(t, err)
	forget := DeleteRequest{Group: "g", Partitions: []TopicPartitions{{Topic: "t", Partitions: []int32{1}}}, Origin: fresh(time.Minute)}
	_, err = w.c.DeleteOffsets(t.Context(), forget)
	require.ErrorIs(t, err, ErrLate)
	require.ErrorIs(t, w.c.DeleteGroup(t.Context(), "g", fresh(time.Minute)), ErrLate)
	require.EqualValues(t, 5, committed(1))
	require.NoError(t, w.c.DeleteGroup(t.Context(), "g", fresh(time.Hour)))
}
