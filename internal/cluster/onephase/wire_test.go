package onephase

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestRejectionsKeepTheirIdentity(t *testing.T) {
	t.Parallel()
	through := func(err error) error {
		r, failed := decodeReply((&reply{err: fmt.Errorf("at the leader: %w", err)}).encode())
		require.NoError(t, failed)
		require.Equal(t, notProposed, r.progress)
		return r.err
	}
	for _, want := range []error{storetype.ErrRowChanged, ErrDeclined, storetype.ErrCorrupt, queue.ErrNotAcquired, queue.ErrHeld, queue.ErrInvalidAck, sharetype.ErrNoState} {
		require.ErrorIs(t, through(want), want)
		require.True(t, isRejection(through(want)), want)
	}
	full := &storetype.DiskFullError{Node: 2, Dir: "data", FreeBytes: 3, NeededBytes: 4}
	require.Equal(t, full, through(full))
	require.True(t, isRejection(full))
	require.False(t, isRejection(through(errors.New("not the leader"))))
}

func FuzzWire(f *testing.F) {
	req := request{shard: 2, resent: true, commit: &storetype.ShardCommit{Slot: storetype.Slot{Node: 1}, Parts: []storetype.CommitPart{{Partition: 3, Batch: []byte("b")}}},
		extras: extras{Acks: []wireAcks{{Group: []byte{0xff}}}, Offsets: &wireOffsets{Epoch: 4}, AheadMax: map[base.PartitionID]int64{3: 5}}}
	b, err := req.encode()
	require.NoError(f, err)
	f.Add(b)
	f.Add((&reply{progress: decided, receipt: store.Receipt{Outcome: store.Aborted}, err: storetype.ErrRowChanged}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeReply(b); err == nil {
			require.True(t, r.progress == decided || r.err != nil, "a reply without a receipt has an error")
		}
		if req, err := decodeRequest(b); err == nil {
			b, err := req.encode()
			require.NoError(t, err)
			again, err := decodeRequest(b)
			require.NoError(t, err)
			require.Equal(t, []any{req.shard, req.resent, req.commit}, []any{again.shard, again.resent, again.commit})
		}
	})
}
