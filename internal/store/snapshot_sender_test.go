package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

// shardTransfer connects a ShardSender with a ShardReceiver.
type shardTransfer struct {
	from, to     *Store
	shard        base.ShardID
	replica      base.ReplicaID
	segmentBytes int64
	// before, if not nil, is called before a stream is staged. It may truncate the stream.
	before func(stream *bytes.Buffer)

	sent, snapshotBytes int // bytes of all streams, and of the last snapshot
}

func newTransfer(t testing.TB, from, to *Store, segmentBytes int64) *shardTransfer {
	require.NoError(t, to.SetBootstrap(16, 1, []byte("b")))
	return &shardTransfer{from: from, to: to, shard: 16, replica: 1, segmentBytes: segmentBytes}
}

// stage sends segments and then a snapshot, and returns the snapshot's index.
func (x *shardTransfer) stage() (_ base.RaftIndex, err error) {
	r, err := x.to.ReceiveShard(x.shard, x.replica)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	held, _ := r.Held()
	sender, err := x.from.SendShard(x.shard, held, x.segmentBytes, nil)
	if err != nil {
		return 0, err
	}
	var stream bytes.Buffer
	var staged Staged
	deliver := func(int64) (err error) {
		if stream.Len() == 0 {
			return nil
		}
		if x.before != nil {
			x.before(&stream)
		}
		x.sent += stream.Len()
		staged, err = r.Stage(&stream, nil)
		return err
	}
	if err := sender.SendSegments(&stream, deliver); err != nil {
		return 0, err
	}
	if err := deliver(0); err != nil {
		return 0, err
	}
	v, err := x.from.View(x.shard)
	if err != nil {
		return 0, err
	}
	if _, _, err = sender.Missing(v); err == nil {
		err = sender.SendSnapshot(v, &stream)
	}
	if err := errors.Join(err, v.Close()); err != nil {
		return 0, err
	}
	x.snapshotBytes = stream.Len()
	err = deliver(0)
	return staged.Applied, err
}

// complete stages and installs a snapshot, and compares the replicas.
func (x *shardTransfer) complete(t testing.TB, compacted bool) {
	t.Helper()
	applied, err := x.stage()
	require.NoError(t, err)
	require.NoError(t, x.to.InstallShard(x.shard, applied))
	requireSameShard(t, x.from, x.to, compacted)
	require.Empty(t, stagedNames(t, x.to))
}

// interrupt runs a transfer that breaks in the middle of its stream number n, counted from 1.
func (x *shardTransfer) interrupt(t testing.TB, n int) {
	t.Helper()
	x.before = func(stream *bytes.Buffer) {
		if n--; n == 0 {
			stream.Truncate(stream.Len() / 2)
		}
	}
	_, err := x.stage()
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	x.before = nil
}

func requireSameShard(t testing.TB, a, b *Store, compacted bool) {
	t.Helper()
	all := func(base.PartitionID) bool { return compacted }
	require.Equal(t, hashOf(t, a, 16, all), hashOf(t, b, 16, all))
	ids, err := b.ShardPartitions(16)
	require.NoError(t, err)
	for _, id := range ids {
		p, err := b.Replicated(id)
		require.NoError(t, err)
		require.NoError(t, p.valid())
	}
	require.Equal(t, countKeys(t, b, keys.KindIndex), countKeys(t, b, keys.KindData))
}

// fill appends one record of 1 KB for each key in [from, to).
func (r *replica) fill(id base.PartitionID, from, to int) {
	r.t.Helper()
	for i := from; i < to; i++ {
		r.put(id, fmt.Sprintf("key%04d", i), strings.Repeat("v", 1000))
	}
}

// compact compacts a partition until its tombstones and unneeded markers have expired.
func (r *replica) compact(id base.PartitionID) (tombstones int64) {
	r.t.Helper()
	require.NoError(r.t, r.s.RemoveLogTo(r.id, 1, math.MaxUint64))
	for range 3 {
		r.now += 10
		st, err := r.partition(id).Compact(r.t.Context(), CompactOptions{Now: r.now, DeleteRetention: time.Millisecond})
		require.NoError(r.t, err)
		tombstones += st.Tombstones
	}
	return tombstones
}

func TestTransferSendsOnlyWhatIsMissing(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.create(7, 9)
	r.createTable(8)
	for id := range base.PartitionID(3) {
		r.fill(7+id, 0, 100)
	}
	r.mustTransact(8, inTransaction(t, r.partition(8), 1, 0, 0, kv{"key0001", "committed later", 0}))
	r.mustTransact(8, inTransaction(t, r.partition(8), 2, 0, 0, kv{"key0002", "aborted later", 0}))
	x := newTransfer(t, r.s, openMem(t, NewMemFS()), 1<<30)
	x.complete(t, false)
	require.Greater(t, x.sent, 400_000)

	r.end(8, 1, 0, commits)
	r.end(8, 2, 0, aborts)
	r.fill(7, 100, 110)
	r.fill(8, 50, 55)
	r.put(8, "key0003", "-")
	r.trim(7, 30)
	x.sent = 0
	x.complete(t, false)
	require.Less(t, x.sent, 24_000, "15 batches and 5 rows of 1 KB are missing")
	require.Equal(t, r.partition(7).app.partitionState, newReplica(t, x.to, 16).partition(7).app.partitionState)
}

// An interruption costs at most one segment, whichever side restarts and whichever replica continues.
func TestTransferResumes(t *testing.T) {
	t.Parallel()
	const segment = 16 << 10
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.create(7)
	r.createTable(8)
	r.fill(7, 0, 100)
	r.fill(8, 0, 100)
	r.compact(8)
	other := openMem(t, NewMemFS())
	newTransfer(t, r.s, other, 1<<30).complete(t, false)
	require.NoError(t, r.s.Flush()) // the size of rows is estimated from sstables
	whole := len(export(t, r.s, 16))

	disk := faultdisk.NewMem()
	x := newTransfer(t, r.s, openMem(t, disk), segment)
	const interruptions = 6
	for i := range interruptions {
		x.interrupt(t, 4)
		x.from = []*Store{other, r.s}[i%2]
		disk = disk.CrashClone(vfs.CrashCloneCfg{})
		x.to = openMem(t, disk)
	}
	x.complete(t, false)
	require.Less(t, x.sent, whole+interruptions*segment)
	require.Less(t, x.snapshotBytes, segment/2)
}

// The snapshot stays small, and the sender frees space, while the shard grows during the transfer.
func TestTransferOfGrowingShard(t *testing.T) {
	t.Parallel()
	const segment = 16 << 10
	s, err := Open(Options{Dir: "log", FS: NewMemFS(), ApartBytes: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	neighbor := newReplica(t, s, 17)
	neighbor.create(20)
	neighbor.mustAppend(20, strings.Repeat("x", 1<<20))
	require.NoError(t, s.Reclaim(t.Context())) // seals the value log file
	r := newReplica(t, s, 16)
	r.createTable(7)
	r.fill(7, 0, 100)
	x := newTransfer(t, s, openMem(t, NewMemFS()), segment)
	keys, streams := 100, 0
	x.before = func(stream *bytes.Buffer) {
		switch streams++; streams {
		case 1:
			neighbor.trim(20, 1)
			require.NoError(t, s.RemoveLogTo(17, 1, math.MaxUint64))
			require.NoError(t, s.Reclaim(t.Context()))
		case 3:
			require.Less(t, s.values.Files.Total(), int64(1<<20))
		}
		if stream.Bytes()[len(streamMagic)+1] == frameSegment {
			n := stream.Len() / 4000 // with its rows, the shard grows half as fast as it is sent
			r.fill(7, keys, keys+n)
			keys += n
			require.NoError(t, s.Flush())
		}
	}
	x.complete(t, false)
	require.Greater(t, keys, 150)
	require.Less(t, x.snapshotBytes, 2*segment)
}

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
				r := newReplica(t, openMem(t, NewMemFS()), 16)
				r.create(7)
				r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, kv{"t", "in a transaction", 0}))
				r.fill(7, 0, 20)
				x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10)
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

// An interrupted run of an earlier version has removed a tombstone without advancing compactedTo.
func TestTransferAfterExpiryInEarlierVersion(t *testing.T) {
	t.Parallel()
	for _, records := range [][]string{{"key0001", "-"}, {"key0001", "-", "other", "v"}} {
		for _, compactedAgain := range []bool{false, true} {
			r := newReplica(t, openMem(t, NewMemFS()), 16)
			r.create(7)
			r.fill(7, 0, 5)
			x := newTransfer(t, r.s, openMem(t, NewMemFS()), 1<<30)
			x.complete(t, false)
			r.put(7, records...)
			r.fill(7, 5, 7)
			require.EqualValues(t, 1, r.compact(7))
			p := r.partition(7)
			require.NoError(t, p.change(func(_ *pebble.Batch, st *partitionState) error { st.compactedTo = 0; return nil }, nil))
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

// The receiver has a tombstone, but not yet the deleted row, which the sender has removed since.
func TestTransferAfterExpiryOfRow(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 3)
	x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10)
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
			other := newTransfer(t, r.s, openMem(t, NewMemFS()), 1<<30)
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
			r := newReplica(t, openMem(t, NewMemFS()), 16)
			r.createTable(7)
			r.fill(7, 0, 13)
			lagging := newTransfer(t, r.s, openMem(t, NewMemFS()), 1<<30)
			lagging.complete(t, false)
			r.put(7, "key0001", "-")
			r.put(7, "last", "v")
			x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10) // four batches per segment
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
		r := newReplica(t, openMem(t, NewMemFS()), 16)
		r.create(7)
		r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, pairs([]string{"t", value})...))
		r.fill(7, 0, 20)
		r.end(7, 1, 0, commits)
		r.put(7, "other", "-")
		r.fill(7, 20, 22)
		require.NoError(t, r.s.RemoveLogTo(16, 1, math.MaxUint64))
		_, err := r.partition(7).Compact(t.Context(), CompactOptions{Now: r.now, DeleteRetention: time.Millisecond})
		require.NoError(t, err)
		x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10)
		x.interrupt(t, 3)
		r.partition(7).sh.expiryHeldTo.Store(0)
		require.NotZero(t, r.compact(7)) // does not advance compactedTo
		x.sent = 0
		x.complete(t, true)

		open := false
		require.NoError(t, newReplica(t, x.to, 16).partition(7).scanIndex(0, math.MaxInt64, func(_ base.Offset, e *indexEntry) bool {
			open = e.txn == txnData || open && !e.txn.isMarker()
			return true
		}))
		require.False(t, open, value)
		require.Equal(t, kept, x.sent < 22_000, "%s: sent %d bytes", value, x.sent)
	}
}

// A repeated install relies on the state records of the first, so a change that has waited for the
// first, such as a move out of the value log, must not overwrite them.
func TestChangeAfterFailedInstall(t *testing.T) {
	t.Parallel()
	r, lagging := laggingTable(t)
	s := openMem(t, lagging.CrashClone(vfs.CrashCloneCfg{}))
	p := newReplica(t, s, 16).partition(7)
	applied, err := newTransfer(t, r.s, s, 4<<10).stage()
	require.NoError(t, err)
	table := s.fs.PathJoin(s.stagedDir(16, applied), layerTableName(0, 0))
	require.NoError(t, s.fs.Rename(table, table+".away"))
	require.Error(t, s.InstallShard(16, applied))
	changed := p.change(func(*pebble.Batch, *partitionState) error { return nil }, nil)

	require.NoError(t, s.fs.Rename(table+".away", table))
	require.NoError(t, s.InstallShard(16, applied))
	requireSameShard(t, r.s, s, false)
	require.ErrorIs(t, changed, ErrShardImporting)
}

// A snapshot that follows an incomplete pass has the rows that the pass has not reached, and the changes
// to the others.
func TestTransferCompletesPassOverRows(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 12)
	require.NoError(t, r.s.Flush())
	x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10)
	x.interrupt(t, 6) // three segments of batches, and two of rows
	r.fill(7, 0, 1)
	x.segmentBytes = 1 << 30
	x.complete(t, false)
	require.InDelta(t, 6500, x.snapshotBytes, 500, "one batch and five rows")
}

// Compaction can grow batches, which changes the cumulative bytes in a replica's later index entries.
func TestTransferKeepsIndexTotalsAscending(t *testing.T) {
	t.Parallel()
	var tombstones []string
	for i := range 100 {
		tombstones = append(tombstones, fmt.Sprint(i), "-")
	}
	r, lagging := newReplica(t, openMem(t, NewMemFS()), 16), newReplica(t, openMem(t, NewMemFS()), 16)
	for _, r := range []*replica{r, lagging} {
		r.create(7)
		r.put(7, tombstones...)
	}
	require.NoError(t, lagging.s.RemoveLogTo(16, 1, math.MaxUint64))
	st, err := lagging.partition(7).Compact(t.Context(), CompactOptions{Now: r.now, DeleteRetention: 24 * time.Hour})
	require.NoError(t, err)
	require.Less(t, st.BytesRemoved, int64(-200))
	lagging.put(7, "a", "1")
	r.put(7, "a", "1")
	r.put(7, "b", "2")
	newTransfer(t, r.s, lagging.s, 1<<30).complete(t, true)
}

// Compaction on the sender does not make a transfer start over.
func TestTransferDelaysExpiry(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 40)
	r.put(7, "key0039", "-")
	require.EqualValues(t, 1, r.compact(7))
	x := newTransfer(t, r.s, openMem(t, NewMemFS()), 8<<10)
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
	r := newReplica(t, openMem(t, NewMemFS()), 16)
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
			r = newReplicaAt(t, openMem(t, NewMemFS()), r.now+1)
			r.create(7)
			r.fill(7, 100, 120)
			return r
		},
		"corrupt": func(r, receiver *replica) *replica {
			receiver.s.shardDamaged(16, ErrCorrupt)
			r.fill(7, 10, 20)
			return r
		},
	} {
		r := newReplica(t, openMem(t, NewMemFS()), 16)
		r.create(7)
		r.fill(7, 0, 10)
		x := newTransfer(t, r.s, openMem(t, NewMemFS()), 8<<10)
		x.complete(t, false)
		x.from, x.sent = change(r, newReplica(t, x.to, 16)).s, 0
		x.complete(t, false)
		require.Greater(t, x.sent, 20_000, name)
	}
}

// Corruption that only the install finds marks the replica, and the next transfer replaces all of it.
func TestInstallOverCorruptIndex(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id                   base.PartitionID
		at                   base.Offset
		unopened, unreadable bool // before and after the install
	}{
		"below the new log start offset": {id: 7, at: 3},
		"applied during the transfer":    {id: 7, at: 10},
		"unopened partition":             {id: 7, at: 11, unopened: true},
		"last batch":                     {id: 8, at: 1, unreadable: true},
		"last batch, unopened":           {id: 8, at: 1, unopened: true, unreadable: true},
	} {
		t.Run(name, func(t *testing.T) {
			r, lagging := newReplica(t, openMem(t, NewMemFS()), 16), newReplica(t, openMem(t, NewMemFS()), 16)
			for _, r := range []*replica{r, lagging} {
				r.create(7, 8)
				r.fill(8, 0, 2)
				r.fill(7, 0, 10)
			}
			r.fill(7, 10, 15)
			r.trim(7, 6)
			x := newTransfer(t, r.s, lagging.s, 1<<30)
			applied, err := x.stage()
			require.NoError(t, err)
			lagging.fill(7, 10, 12)
			if c.unopened {
				x.to.Forget(lagging.partition(c.id))
			}
			require.NoError(t, x.to.db.Set(keys.Entry(keys.KindIndex, c.id, c.at), []byte{0xff}, pebble.Sync))
			require.NoError(t, x.to.InstallShard(16, applied))
			damaged, err := x.to.DamagedShards()
			require.NoError(t, err)
			require.ErrorIs(t, damaged[16], ErrCorrupt)
			if p, err := x.to.Replicated(c.id); c.unreadable {
				require.ErrorIs(t, err, ErrCorrupt)
			} else {
				require.NoError(t, err)
				require.Equal(t, base.Offset(15), p.HighWatermark())
			}

			r.fill(7, 15, 16)
			x.complete(t, false)
		})
	}
}

// A snapshot is installed over a partition that a corrupt sstable keeps from opening.
func TestInstallOverCorruptSSTable(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 10)
	disk := faultdisk.NewMem()
	to := openMem(t, disk)
	newTransfer(t, r.s, to, 1<<30).complete(t, false)
	require.NoError(t, to.Flush())
	disk = disk.CrashClone(vfs.CrashCloneCfg{})
	levels, err := to.db.SSTables()
	require.NoError(t, err)
	for _, tables := range levels {
		for _, table := range tables {
			if table.Smallest.UserKey[0] != keys.KindIndex {
				continue
			}
			name := fmt.Sprintf("log/%s.sst", table.BackingSSTNum)
			f, err := disk.Open(name)
			require.NoError(t, err)
			b, err := io.ReadAll(f)
			require.NoError(t, errors.Join(err, f.Close(), disk.Remove(name)))
			b[10] ^= 0x55 // in the only data block
			f, err = disk.Create(name, vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			_, err = f.Write(b)
			require.NoError(t, errors.Join(err, f.Sync(), f.Close()))
		}
	}
	x := newTransfer(t, r.s, openMem(t, disk), 1<<30)
	_, err = x.to.Replicated(7)
	require.ErrorIs(t, err, ErrCorrupt)

	r.fill(7, 10, 12)
	applied, err := x.stage()
	require.NoError(t, err)
	require.NoError(t, x.to.InstallShard(16, applied))
	index, err := x.to.AppliedIndex(16)
	require.NoError(t, err)
	require.Equal(t, applied, index)
	damaged, err := x.to.DamagedShards()
	require.NoError(t, err)
	require.ErrorContains(t, damaged[16], "checksum mismatch")
}

func TestTransferWaitsForSenderThatIsBehind(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 20)
	behind := openMem(t, NewMemFS())
	newTransfer(t, r.s, behind, 1<<30).complete(t, false)
	r.fill(7, 0, 1)
	x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10)
	x.interrupt(t, 3)
	x.from = behind
	_, err := x.stage()
	require.ErrorIs(t, err, ErrAppliedRegressed)
	require.Len(t, segmentNames(t, x.to), 2)
}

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
			require.ErrorIs(t, err, ErrShardImporting)
		}, 0},
		"another replica takes its place": {func(_ *replica, x *shardTransfer) {
			x.replica = 2
			x.interrupt(t, 1)
		}, 0},
		"the replica recovers from quorum loss": {func(_ *replica, x *shardTransfer) {
			require.NoError(t, x.to.Update(func(tx *Tx) error { return tx.ForceReplica(ForcedReplica{LogReplica: LogReplica{16, 1}}) }))
		}, 0},
		"a segment is lost": {func(_ *replica, x *shardTransfer) {
			require.NoError(t, x.to.fs.RemoveAll(x.to.newSegments(16, 1).dirOf(1)))
			require.NoError(t, x.to.ReclaimDue(t.Context()))
		}, 0},
	} {
		r := newReplica(t, openMem(t, NewMemFS()), 16)
		r.create(7)
		r.fill(7, 0, 30)
		x := newTransfer(t, r.s, openMem(t, NewMemFS()), 4<<10) // four batches per segment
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

// laggingTable returns a shard with a table and a plain partition, and a replica that lacks its latest
// appends, trim and partition.
func laggingTable(t *testing.T) (*replica, *faultdisk.Mem) {
	r := newReplica(t, openMem(t, NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 6)
	r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, kv{"key0004", "aborted later", 0}))
	disk := faultdisk.NewMem()
	newTransfer(t, r.s, openMem(t, disk), 1<<30).complete(t, false)
	r.end(7, 1, 0, aborts)
	r.fill(7, 4, 9)
	r.trim(7, 2)
	r.create(8)
	r.fill(8, 0, 3)
	require.NoError(t, r.s.Flush())
	return r, disk
}

// After a disk failure and a crash at any write of a transfer or its install, the replica catches up.
func TestTransferSurvivesCrashAtEveryWrite(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	r, lagging := laggingTable(t)
	rnd := rand.New(rand.NewPCG(testenv.Seed(), 5))
	seen := map[string]bool{}
	for n, done := 0, false; !done; n += 1 + rnd.IntN(testenv.Size(24, 1)) {
		disk := lagging.CrashClone(vfs.CrashCloneCfg{})
		var f faults
		s, err := Open(Options{Dir: "log", FS: f.wrap(disk), MemTableBytes: smallMemTable})
		require.NoError(t, err)
		x := newTransfer(t, r.s, s, 4<<10)
		var writes atomic.Int64
		f.set(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFilePreallocate && writes.Add(1) > int64(n) {
				return syscall.EIO
			}
			return nil
		})
		within(t, "transferring", func() {
			if _, err = x.stage(); err == nil {
				err = s.SaveLog([]LogUpdate{{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: r.last, SnapshotInstalled: true, Sync: true}})
			}
			if err == nil {
				err = s.InstallShard(16, r.last)
			}
			done = err == nil && writes.Load() <= int64(n)
			_ = s.Close()
		})
		x.to = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd}))
		_, accepted, _, err := x.to.LogSnapshot(16, 1)
		require.NoError(t, err)
		applied := newReplica(t, x.to, 16).applied()
		seen[fmt.Sprint(accepted > 0, applied > 0, applied == r.last)] = true
		if accepted == 0 {
			x.complete(t, false)
			continue
		}
		require.NoError(t, x.to.InstallShard(16, r.last), "after %d writes", n)
		requireSameShard(t, r.s, x.to, false)
		require.Empty(t, stagedNames(t, x.to))
	}
	require.True(t, seen["false true false"] && seen["true false false"] && seen["true true true"], "%v", seen)
}

// Raft may accept a second snapshot before the first is installed, and then asks only for the second.
func TestInstallCompletesInterruptedInstallFirst(t *testing.T) {
	t.Parallel()
	r, lagging := laggingTable(t)
	var f faults
	disk := lagging.CrashClone(vfs.CrashCloneCfg{})
	s := openMem(t, disk)
	first, _, err := s.StageShard(16, bytes.NewReader(export(t, r.s, 16)), nil, nil)
	require.NoError(t, err)
	r.fill(7, 0, 2)
	x := newTransfer(t, r.s, s, 4<<10)
	second, err := x.stage()
	require.NoError(t, err)
	saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: second, SnapshotInstalled: true, Sync: true})
	_, err = x.stage()
	require.ErrorIs(t, err, ErrShardStaging)

	disk = disk.CrashClone(vfs.CrashCloneCfg{})
	s, err = Open(Options{Dir: "log", FS: f.wrap(disk)})
	require.NoError(t, err)
	f.set(func(op errorfs.Op) error {
		if strings.Contains(op.Path, stagedRoot) && strings.HasSuffix(op.Path, ".sst") {
			return syscall.EIO
		}
		return nil
	})
	require.ErrorIs(t, s.InstallShard(16, first), ErrFailed)
	_ = s.Close()
	s = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	require.Zero(t, newReplica(t, s, 16).applied())
	require.NoError(t, s.InstallShard(16, second))
	requireSameShard(t, r.s, s, false)
}

// FuzzTransfer checks that neither side panics on any input from the other.
func FuzzTransfer(f *testing.F) {
	source, err := Open(Options{Dir: "log", FS: NewMemFS()})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, source.Close()) })
	r := newReplica(f, source, 16)
	r.createTable(7)
	r.put(7, "a", "1")
	first := export(f, source, 16)
	r.put(7, "b", "2")
	require.NoError(f, source.Flush())
	receiver := func(t testing.TB) *Store {
		s, err := Open(Options{Dir: "log", FS: NewMemFS()})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		_, err = importShard(s, 16, bytes.NewReader(first), nil, nil)
		require.NoError(t, err)
		return s
	}
	// The input has the frames without their checksums: kind, length, body.
	var frames []byte
	x := newTransfer(f, source, receiver(f), 1)
	x.before = func(stream *bytes.Buffer) {
		in := frameReader{r: bytes.NewReader(stream.Bytes()), resumes: true}
		require.NoError(f, in.begin())
		for kind, body, err := in.frame(); err == nil; kind, body, err = in.frame() {
			frames = appendString(append(frames, kind), body)
		}
	}
	to, err := x.to.ReceiveShard(16, 1)
	require.NoError(f, err)
	held, _ := to.Held()
	require.NoError(f, to.Close())
	x.complete(f, false)
	f.Add(held, frames)
	f.Fuzz(func(t *testing.T, held, frames []byte) {
		if sender, err := source.SendShard(16, held, 1, nil); err == nil {
			_ = sender.SendSegments(io.Discard, func(int64) error { return nil })
		}
		new(segment).decode(frames)
		var in bytes.Buffer
		w := frameWriter{w: &in}
		for d := (varintDecoder{b: frames}); len(d.b) > 0; {
			kind := byte(d.uvarint(math.MaxUint8))
			if kind == frameHead || kind == frameSegment {
				require.NoError(t, w.begin(streamVersionTransactions))
			}
			require.NoError(t, w.frame(kind, append(newFrame(nil), d.string()...)))
		}
		s := receiver(t)
		to, err := s.ReceiveShard(16, 1)
		require.NoError(t, err)
		var staged Staged
		for err == nil && !staged.Snapshot {
			staged, err = to.Stage(&in, nil)
		}
		require.NoError(t, to.Close())
		if err == nil && s.InstallShard(16, staged.Applied) != nil {
			t.Cleanup(func() { _ = s.Close() }) // inconsistent input may fail the store
		}
	})
}
