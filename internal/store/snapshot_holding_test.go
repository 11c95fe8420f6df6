package store

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
)

// A prefix is not kept if the sender has removed a tombstone or marker that applies to it.
func TestTransferAfterExpiry(t *testing.T) {
	t.Parallel()
	changes := map[string]func(r *replica){
		"tombstone": func(r *replica) { r.end(7, 1, 0, commits); r.put(7, "key0001", "-") },
		"marker":    func(r *replica) { r.end(7, 1, 0, aborts) },
	}
	for name, change := range changes {
		for _, installed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", installed), func(t *testing.T) {
				r := newReplica(t, openMem(t, db.NewMemFS()), 16)
				r.create(7)
				r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, keyValue{"t", "in a transaction", 0}))
				r.fill(7, 0, 20)
				x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10)
				if installed {
					x.complete(t, false)
				} else {
					x.interrupt(t, 3)
				}
				change(r)
				r.fill(7, 20, 22)
				r.partition(7).sh.expiryHeldTo.Store(0)
				r.compact(7)
				x.sent = 0
				x.complete(t, true)
				require.Greater(t, x.sent, 21_000)
			})
		}
	}
}

// An interrupted run of an earlier version has removed a tombstone without advancing CompactedTo.
func TestTransferAfterExpiryInEarlierVersion(t *testing.T) {
	t.Parallel()
	for _, records := range [][]string{{"key0001", "-"}, {"key0001", "-", "other", "v"}} {
		for _, compactedAgain := range []bool{false, true} {
			r := newReplica(t, openMem(t, db.NewMemFS()), 16)
			r.create(7)
			r.fill(7, 0, 5)
			x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 1<<30)
			x.complete(t, false)
			r.put(7, records...)
			r.fill(7, 5, 7)
			require.EqualValues(t, 1, r.compact(7))
			p := r.partition(7)
			require.NoError(t, p.change(func(_ *kv.Batch, st *layout.PartitionState) error { st.CompactedTo = 0; return nil }, nil))
			require.NoError(t, p.reload())
			require.Zero(t, p.CompactedTo())
			if compactedAgain {
				r.compact(7)
			}
			x.complete(t, true)
			require.Equal(t, p.Records(), newReplica(t, x.to, 16).partition(7).Records(), "%v, %v", records, compactedAgain)
		}
	}
}

// A sender with such a removal continues its own segments, but not those of another sender.
func TestSegmentsAfterExpiryInEarlierVersion(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 20)
	other := openMem(t, db.NewMemFS())
	newTransfer(t, r.s, other, 1<<30).complete(t, false)
	x := newTransfer(t, other, openMem(t, db.NewMemFS()), 4<<10)
	x.interrupt(t, 3)
	r.put(7, "key0001", "-")
	r.fill(7, 20, 22)
	require.EqualValues(t, 1, r.compact(7))
	p := r.partition(7)
	require.NoError(t, p.change(func(_ *kv.Batch, st *layout.PartitionState) error { st.CompactedTo = 0; return nil }, nil))
	require.NoError(t, p.reload())

	x.from = r.s
	x.interrupt(t, 4)
	x.sent = 0
	x.complete(t, true)
	require.Equal(t, p.Records(), newReplica(t, x.to, 16).partition(7).Records())
	require.Less(t, x.sent, 17_000, "8 of 21 batches were staged")
}

// The receiver has a tombstone, but not yet the deleted row, which the sender has removed since.
func TestTransferAfterExpiryOfRow(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 3)
	x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10)
	x.complete(t, false)
	r.put(7, "key0001", "-")
	r.fill(7, 3, 12)
	x.interrupt(t, 2)
	r.partition(7).sh.expiryHeldTo.Store(0)
	require.EqualValues(t, 1, r.compact(7))
	x.complete(t, true)
}

// A replica whose rows come from a sender that has removed a deleted row does not continue the prefix of
// a third replica that still has the row's key.
func TestTransferFromReplicaWithoutDeletedRow(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func(t *testing.T, r *replica, x *shardTransfer){
		"the tombstone is sent before it expires": func(t *testing.T, r *replica, x *shardTransfer) {
			r.fill(7, 13, 24)
			x.interrupt(t, 6)
			r.partition(7).sh.expiryHeldTo.Store(0)
			require.EqualValues(t, 1, r.compact(7))
		},
		"another sender has the tombstone": func(t *testing.T, r *replica, x *shardTransfer) {
			other := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 1<<30)
			other.complete(t, false)
			r.partition(7).sh.expiryHeldTo.Store(0)
			require.EqualValues(t, 1, r.compact(7))
			require.NoError(t, r.s.Flush())
			x.interrupt(t, 4) // only the last batch is missing, so the rows are next
			applied, err := x.stage()
			require.NoError(t, err)
			require.NoError(t, x.to.DropStaged(16, applied))
			x.from = other.to
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, openMem(t, db.NewMemFS()), 16)
			r.createTable(7)
			r.fill(7, 0, 13)
			lagging := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 1<<30)
			lagging.complete(t, false)
			r.put(7, "key0001", "-")
			r.put(7, "last", "v")
			x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10) // four batches per segment
			build(t, r, x)
			x.complete(t, true)
			lagging.from = x.to
			lagging.complete(t, true)
		})
	}
}

// A prefix that ends within a transaction is kept as long as the sender has the transaction's marker.
func TestTransferLeavesNoTransactionWithoutMarker(t *testing.T) {
	t.Parallel()
	for value, kept := range map[string]bool{"v": true, "-": false} {
		r := newReplica(t, openMem(t, db.NewMemFS()), 16)
		r.create(7)
		r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, pairs([]string{"t", value})...))
		r.fill(7, 0, 20)
		r.end(7, 1, 0, commits)
		r.put(7, "other", "-")
		r.fill(7, 20, 22)
		require.NoError(t, r.s.RemoveLogTo(16, 1, math.MaxUint64))
		_, err := r.partition(7).Compact(t.Context(), CompactOptions{Now: r.now, DeleteRetention: time.Millisecond})
		require.NoError(t, err)
		x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10)
		x.interrupt(t, 3)
		r.partition(7).sh.expiryHeldTo.Store(0)
		require.NotZero(t, r.compact(7)) // does not advance CompactedTo
		x.sent = 0
		x.complete(t, true)

		open := false
		require.NoError(t, newReplica(t, x.to, 16).partition(7).scanIndex(0, math.MaxInt64, func(_ base.Offset, e *layout.IndexEntry) bool {
			open = e.Txn == layout.TxnData || open && !e.Txn.IsMarker()
			return true
		}))
		require.False(t, open, value)
		require.Equal(t, kept, x.sent < 22_000, "%s: sent %d bytes", value, x.sent)
	}
}

// Compaction on the sender does not make a transfer start over.
func TestTransferDelaysExpiry(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 40)
	r.put(7, "key0039", "-")
	require.EqualValues(t, 1, r.compact(7))
	x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 8<<10)
	deleted := 0
	x.before = func(*bytes.Buffer) {
		if deleted < 3 {
			deleted++
			r.put(7, fmt.Sprintf("key%04d", deleted), "-", "other", "v")
			require.Zero(t, r.compact(7))
		}
	}
	x.complete(t, true)
	require.Less(t, x.sent, 46_000)

	// The receiver removes the deleted records before their tombstones.
	require.EqualValues(t, 3, newReplicaAt(t, x.to, r.now).compact(7))
	r.partition(7).sh.expiryHeldTo.Store(0)
	require.EqualValues(t, 3, r.compact(7))
	requireSameShard(t, r.s, x.to, true)
}

// A receiver that rejects the transfer does not delay expiry, even if a small segment seemed to be sent.
func TestRejectedTransferDelaysNoExpiry(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7, 8)
	r.fill(7, 0, 1)
	r.fill(8, 0, 10)
	r.put(8, "key0001", "-", "other", "v")
	sender, err := r.s.SendShard(16, nil, 16<<10, nil)
	require.NoError(t, err)
	var buffered bytes.Buffer
	require.ErrorIs(t, sender.SendSegments(&buffered, func(int64) error {
		if buffered.Len() > 0 {
			return io.ErrClosedPipe
		}
		return nil
	}), io.ErrClosedPipe)
	require.EqualValues(t, 1, r.compact(8))
}

func newReplicaAt(t testing.TB, s *Store, now int64) *replica {
	r := newReplica(t, s, 16)
	r.now = now
	return r
}

// A prefix from another history of the partition, or from a corrupt replica, is not kept.
func TestTransferReplacesForeignPrefix(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(r, receiver *replica) *replica{
		"created again": func(r, _ *replica) *replica {
			r.save(0, nil)
			r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
			r.create(7)
			r.fill(7, 100, 120)
			return r
		},
		"created again and compacted": func(r, _ *replica) *replica {
			r.save(0, nil)
			r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
			r.create(7)
			r.fill(7, 100, 110)
			r.fill(7, 105, 120)
			r.compact(7)
			return r
		},
		"another Raft log": func(r, _ *replica) *replica {
			r = newReplicaAt(t, openMem(t, db.NewMemFS()), r.now+1)
			r.create(7)
			r.fill(7, 100, 120)
			return r
		},
		"corrupt": func(r, receiver *replica) *replica {
			receiver.s.ShardDamaged(16, storetype.ErrCorrupt)
			r.fill(7, 10, 20)
			return r
		},
	} {
		r := newReplica(t, openMem(t, db.NewMemFS()), 16)
		r.create(7)
		r.fill(7, 0, 10)
		x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 8<<10)
		x.complete(t, false)
		x.from, x.sent = change(r, newReplica(t, x.to, 16)).s, 0
		x.complete(t, false)
		require.Greater(t, x.sent, 20_000, name)
	}
}
