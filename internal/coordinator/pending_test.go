package coordinator

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// Producers commit during an append, one of them with a stale epoch. All share the next append,
// after the plain commits. The log rejects the stale producer without affecting the others.
func TestProducersShareAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 10)
		w.log.mark(3, 5, false)
		loads := 0
		opened := w.c.opts.Logs
		w.c.opts.Logs = func(ctx context.Context, n int32) (Log, error) {
			loads++
			return opened(ctx, n)
		}
		require.NoError(t, w.c.Load(t.Context(), 0))
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 100)
		errs := make([]error, 10)
		done := make(chan struct{})
		commit := func(i int, p *Producer) {
			_, errs[i] = w.c.CommitOffsets(context.Background(), CommitRequest{Group: "g", Epoch: -1, Producer: p,
				Offsets: []OffsetCommit{{Topic: "t", Partition: int32(i), Offset: base.Offset(i)}}})
			done <- struct{}{}
		}
		go commit(0, nil)
		<-w.log.waiting
		for i := 1; i < 9; i++ {
			p := w.log.producer(int64(i))
			if i == 3 {
				p.Epoch--
			}
			go commit(i, p)
		}
		go commit(9, nil)
		synctest.Wait()
		for range 3 { // the first commit, the plain commit, the producers' commits
			w.log.gate <- struct{}{}
			synctest.Wait()
		}
		for range 10 {
			<-done
		}
		for i, err := range errs {
			if i == 3 {
				require.ErrorIs(t, err, ErrProducerEpoch)
			} else {
				require.NoError(t, err)
			}
		}
		require.Equal(t, 3, w.log.appendCount())
		require.Equal(t, 1, loads, "a rejected batch does not reload the partition")
		got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g", RequireStable: true, Partitions: []TopicPartitions{{Topic: "t", Partitions: []int32{0, 1, 3, 8, 9}}}})
		require.NoError(t, err)
		for i, unstable := range []bool{false, true, false, true, false} {
			require.Equal(t, unstable, errors.Is(got[i].Err, ErrUnstableOffset), i)
		}
	})
}

// A transactional append fails, with or without storing its records. Earlier commits remain, and
// the partition is reloaded.
func TestFailedAppendInATransaction(t *testing.T) {
	for _, landed := range []bool{false, true} {
		w := newWorld(t, nil)
		w.topics.set("t", 1)
		commit := func(offset base.Offset, p *Producer) error {
			_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Epoch: -1, Producer: p, Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
			return err
		}
		require.NoError(t, commit(1, nil))
		w.log.failNext(landed)
		require.ErrorIs(t, commit(2, w.log.producer(1)), ErrNotAvailable)
		w.c.EndTransaction(0, 1, true, w.log.mark(1, 0, true))
		got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g", RequireStable: true})
		require.NoError(t, err)
		require.Equal(t, map[bool]base.Offset{false: 1, true: 2}[landed], got[0].Offset)
		w.close(t)
		w.c.EndTransaction(0, 1, true, 0) // does not block
	}
}

// A commit never replaces one of the same transaction that was sent after it.
func TestLateCommitInATransaction(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	w.topics.set("t", 1)
	began := time.Now().Add(-time.Hour)
	commit := func(producer int64, connected time.Duration, offset base.Offset) error {
		_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Epoch: -1, Producer: w.log.producer(producer),
			Origin: connectedAt("c", began.Add(connected)), Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
		return err
	}
	require.NoError(t, commit(1, time.Second, 5))
	require.NoError(t, commit(1, 2*time.Second, 9))
	require.ErrorIs(t, commit(1, time.Second, 5), ErrLate)
	require.NoError(t, commit(2, time.Second, 5), "in another transaction")
	w.c.EndTransaction(0, 1, true, w.log.mark(1, 0, true))
	require.NoError(t, commit(1, time.Second, 12), "in the next one")
}

// Offsets and their Payload take effect together, or not at all if the log or the group
// rejects the commit.
func TestCommitWithPayload(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	w.topics.set("t", 2)
	ctx := t.Context()
	commit := func(payload any, epoch int32, offsets ...OffsetCommit) error {
		_, err := w.c.CommitOffsets(ctx, CommitRequest{Group: "g", Member: "m", Epoch: epoch, Offsets: offsets, Payload: payload})
		return err
	}
	committed := func() (out []base.Offset) {
		got, err := w.c.FetchOffsets(ctx, FetchRequest{Group: "g", Partitions: []TopicPartitions{{Topic: "t", Partitions: []int32{0, 1}}}})
		require.NoError(t, err)
		return []base.Offset{got[0].Offset, got[1].Offset}
	}
	joined, err := w.c.Heartbeat(ctx, HeartbeatRequest{Group: "g", Member: "m", Epoch: JoinEpoch, Topics: []string{"t"}, RebalanceTimeout: time.Minute})
	require.NoError(t, err)
	epoch := joined.Epoch
	rejection := errors.New("refused")
	require.ErrorIs(t, commit(rejection, epoch, OffsetCommit{Topic: "t", Offset: 7}), rejection)
	before := w.log.appendCount()
	require.ErrorIs(t, commit("records", epoch+1, OffsetCommit{Topic: "t", Offset: 7}), ErrStaleMemberEpoch)
	require.ErrorIs(t, commit("records", epoch, OffsetCommit{Topic: "t", Offset: 7}, OffsetCommit{Topic: "t", Offset: -1}), ErrInvalidRequest)
	require.Equal(t, before, w.log.appendCount(), "nothing came to the log")
	require.Equal(t, []base.Offset{-1, -1}, committed())

	require.NoError(t, commit("records", epoch, OffsetCommit{Topic: "t", Offset: 7}, OffsetCommit{Topic: "gone", Offset: 7}))
	require.NoError(t, commit("records", epoch, OffsetCommit{Topic: "gone", Offset: 8}), "the rest is stored")
	require.NoError(t, commit("records", epoch, OffsetCommit{Topic: "t", Partition: 1, Offset: 9}))
	require.Equal(t, before+3, w.log.appendCount())
	require.Equal(t, []base.Offset{7, 9}, committed())
	w.c.Unload(0)
	require.Equal(t, []base.Offset{7, 9}, committed(), "after a replay")
}

// The late commit's record would be the newer one, so the transaction's offset would never take effect.
func TestLateCommitWaitsForTheTransactionThatOvertookIt(t *testing.T) {
	for commits, want := range map[bool]base.Offset{true: 9, false: 5} {
		w := newWorld(t, nil)
		w.topics.set("t", 1)
		commit := func(sequence uint64, offset base.Offset, p *Producer) error {
			_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Member: "m", Epoch: -1, Sequence: sequence, Producer: p,
				Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
			return err
		}
		require.NoError(t, commit(2, 9, w.log.producer(1)))
		require.ErrorIs(t, commit(1, 5, nil), ErrNotAvailable)
		w.c.EndTransaction(0, 1, commits, w.log.mark(1, 0, commits))
		require.NoError(t, commit(1, 5, nil))
		got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g", RequireStable: true})
		require.NoError(t, err)
		require.Equal(t, want, got[0].Offset)
		w.close(t)
	}
}
