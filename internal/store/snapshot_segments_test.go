package store

import (
	"bytes"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// segmentNames lists the segments of shard 16.
func segmentNames(t testing.TB, s *Store) (out []string) {
	t.Helper()
	if len(stagedNames(t, s)) == 0 {
		return nil
	}
	names, err := s.fs.List(s.newSegments(16, 1).dir)
	require.NoError(t, err)
	for _, name := range names {
		if name != segmentsJournal {
			out = append(out, name)
		}
	}
	return out
}

func TestUnwantedSegmentsAreDeleted(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(r *replica, x *shardTransfer)
		left   int
	}{
		"nothing changes": {func(_ *replica, x *shardTransfer) { require.NoError(t, x.to.ReclaimDue(t.Context())) }, 4},
		"retention passes some": {func(r *replica, x *shardTransfer) {
			r.trim(7, 9)
			x.interrupt(t, 2)
		}, 3},
		"retention passes all": {func(r *replica, x *shardTransfer) {
			r.trim(7, 20)
			x.interrupt(t, 2)
		}, 0},
		"the partition is dropped": {func(r *replica, x *shardTransfer) {
			r.save(0, nil)
			r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
			x.interrupt(t, 2)
		}, 0},
		"the replica catches up from the log": {func(r *replica, x *shardTransfer) {
			to := newReplica(t, x.to, 16)
			to.create(7)
			to.fill(7, 0, 30)
			require.NoError(t, x.to.ReclaimDue(t.Context()))
		}, 0},
		"Raft ignores the snapshot": {func(r *replica, x *shardTransfer) {
			_, err := x.stage()
			require.NoError(t, err)
			to := newReplica(t, x.to, 16)
			to.create(7)
			to.fill(7, 0, 31)
			require.NoError(t, x.to.ReclaimDue(t.Context()))
		}, 0},
		"the replica is removed": {func(_ *replica, x *shardTransfer) {
			require.NoError(t, errors.Join(x.to.RemoveReplica(16, 1), x.to.RemoveShard(16)))
		}, 0},
		"the replica is removed during the transfer": {func(_ *replica, x *shardTransfer) {
			x.before = func(*bytes.Buffer) {
				require.NoError(t, errors.Join(x.to.RemoveReplica(16, 1), x.to.RemoveShard(16)))
			}
			_, err := x.stage()
			require.ErrorIs(t, err, storetype.ErrShardImporting)
		}, 0},
		"another replica takes its place": {func(_ *replica, x *shardTransfer) {
			x.replica = 2
			x.interrupt(t, 1)
		}, 0},
		"the replica recovers from quorum loss": {func(_ *replica, x *shardTransfer) {
			require.NoError(t, x.to.Update(func(tx *Tx) error {
				return tx.ForceReplica(ForcedReplica{LogReplica: storetype.LogReplica{Shard: 16, Replica: 1}})
			}))
		}, 0},
		"a segment is lost": {func(_ *replica, x *shardTransfer) {
			require.NoError(t, x.to.fs.RemoveAll(x.to.newSegments(16, 1).dirOf(1)))
			require.NoError(t, x.to.ReclaimDue(t.Context()))
		}, 0},
	} {
		r := newReplica(t, openMem(t, db.NewMemFS()), 16)
		r.create(7)
		r.fill(7, 0, 30)
		x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10) // four batches per segment
		x.interrupt(t, 5)
		// Earlier versions delete the directories that they do not recognize as finished.
		require.NoError(t, x.to.eachStaged(func(dir string, _ base.ShardID, _ base.RaftIndex, finished bool) error {
			require.False(t, finished, dir)
			return nil
		}))
		tt.change(r, x)
		require.Len(t, segmentNames(t, x.to), tt.left, name)
	}
}

// Pebble cannot ingest a corrupt sstable, so it must not get into a snapshot that Raft accepts.
func TestCorruptSegmentIsReceivedAgain(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]int{"first block": 10, "last block": -1000, "footer": -1} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, openMem(t, db.NewMemFS()), 16)
			r.create(7, 8)
			r.fill(7, 0, 80)
			r.fill(8, 0, 200)
			x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 100<<10)
			x.interrupt(t, 3)
			flipByte(t, x.to.fs, x.to.fs.PathJoin(x.to.newSegments(16, 1).dirOf(1), tableName(keys.KindData, 0)), at)
			x.sent = 0
			x.complete(t, false)
			require.InDelta(t, 220_000, x.sent, 20_000, "only partition 8 starts over")
		})
	}
}
