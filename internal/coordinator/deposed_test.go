package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// termLog is the Log of one leadership term.
type termLog struct {
	*memLog
	confirm func() error
}

func (l *termLog) Confirm(context.Context) error { return l.confirm() }

// A read that spans losing and regaining leadership does not return state from the earlier term.
func TestReadAcrossLeadershipChange(t *testing.T) {
	term := 1
	var w *world
	commit := func(c *Coordinator, to base.Offset) {
		_, err := c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Offset: to}}})
		require.NoError(t, err)
	}
	w = newWorld(t, func(o *Options) {
		o.Logs = func(context.Context, int32) (Log, error) {
			mine := term
			return &termLog{w.log, func() error {
				if mine == 1 && term == 1 {
					// Another node becomes the coordinator, and then this node again.
					w.c.Unload(0)
					between := w.opts
					between.Logs = func(context.Context, int32) (Log, error) { return w.log, nil }
					other, err := New(between)
					require.NoError(t, err)
					commit(other, 9)
					require.NoError(t, other.Close())
					term = 3
					require.NoError(t, w.c.Load(t.Context(), 0))
				}
				if mine != term {
					return ErrNotCoordinator
				}
				return nil
			}}, nil
		}
	})
	defer w.close(t)
	w.topics.set("t", 1)
	commit(w.c, 5)
	_, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g"})
	require.ErrorIs(t, err, ErrNotCoordinator)
	got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g"})
	require.NoError(t, err)
	require.Equal(t, base.Offset(9), got[0].Offset)
}

// A deposed coordinator neither assigns partitions nor rejects members: the new coordinator may
// have assigned the partitions elsewhere, or may know the member.
func TestHeartbeatOnDeposedCoordinator(t *testing.T) {
	replaced := false
	var w *world
	w = newWorld(t, func(o *Options) {
		o.Logs = func(context.Context, int32) (Log, error) {
			return &termLog{w.log, func() error {
				if replaced {
					return ErrNotCoordinator
				}
				return nil
			}}, nil
		}
	})
	defer w.close(t)
	w.topics.set("t", 1)
	full := HeartbeatRequest{Group: "g", Member: "m", Epoch: JoinEpoch, RebalanceTimeout: time.Minute, Topics: []string{"t"}, Owned: []TopicPartitions{}}
	resp, err := w.c.Heartbeat(t.Context(), full)
	require.NoError(t, err)
	require.NotNil(t, resp.Assignment)
	full.Epoch = resp.Epoch // the response was lost
	replaced = true
	_, err = w.c.Heartbeat(t.Context(), full)
	require.ErrorIs(t, err, ErrNotCoordinator)
	_, err = w.c.Heartbeat(t.Context(), HeartbeatRequest{Group: "g", Member: "other", Epoch: 5})
	require.ErrorIs(t, err, ErrNotCoordinator)
	require.NotErrorIs(t, err, ErrUnknownMember)
}
