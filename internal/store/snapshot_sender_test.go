package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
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

func TestTransferKeepsWhatWasRemoved(t *testing.T) {
	t.Parallel()
	for name, segmentBytes := range map[string]int64{"one stream": 1 << 30, "segments": 10_000} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, openMem(t, db.NewMemFS()), 16)
			r.create(7)
			r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, keyValue{"key", "committed", 0}))
			r.end(7, 1, 0, commits)
			r.trim(7, 2)
			r.createTable(8)
			r.put(8, "gone", "-")
			r.fill(8, 0, 50)
			r.fill(8, 0, 50)
			require.EqualValues(t, 1, r.compact(8))

			x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), segmentBytes)
			x.complete(t, true)
			trimmed, err := x.to.Replicated(7)
			require.NoError(t, err)
			require.Equal(t, base.Offset(1), trimmed.RecordsFrom())
			compacted, err := x.to.Replicated(8)
			require.NoError(t, err)
			require.Equal(t, base.Offset(1), compacted.TombstonesFrom())
		})
	}
}

func TestTransferSendsOnlyWhatIsMissing(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7, 9)
	r.createTable(8)
	for id := range base.PartitionID(3) {
		r.fill(7+id, 0, 100)
	}
	r.mustTransact(8, inTransaction(t, r.partition(8), 1, 0, 0, keyValue{"key0001", "committed later", 0}))
	r.mustTransact(8, inTransaction(t, r.partition(8), 2, 0, 0, keyValue{"key0002", "aborted later", 0}))
	x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 1<<30)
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
	require.Equal(t, r.partition(7).app.PartitionState, newReplica(t, x.to, 16).partition(7).app.PartitionState)
}

// An interruption costs at most one segment, whichever side restarts and whichever replica continues.
func TestTransferResumes(t *testing.T) {
	t.Parallel()
	const segment = 16 << 10
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.createTable(8)
	r.fill(7, 0, 100)
	r.fill(8, 0, 100)
	r.compact(8)
	other := openMem(t, db.NewMemFS())
	newTransfer(t, r.s, other, 1<<30).complete(t, false)
	// The size of rows is estimated from sstables, and ingested ones may count only after a flush.
	require.NoError(t, errors.Join(r.s.Flush(), other.Flush()))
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
	s, err := Open(db.Options{Dir: "log", FS: withWindowsRules(db.NewMemFS()), ApartBytes: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	neighbor := newReplica(t, s, 17)
	neighbor.create(20)
	neighbor.mustAppend(20, strings.Repeat("x", 1<<20))
	require.NoError(t, s.Reclaim(t.Context())) // seals the value log file
	r := newReplica(t, s, 16)
	r.createTable(7)
	r.fill(7, 0, 100)
	x := newTransfer(t, s, openMem(t, db.NewMemFS()), segment)
	keys, streams := 100, 0
	x.before = func(stream *bytes.Buffer) {
		switch streams++; streams {
		case 1:
			neighbor.trim(20, 1)
			require.NoError(t, s.RemoveLogTo(17, 1, math.MaxUint64))
			require.NoError(t, s.Reclaim(t.Context()))
		case 3:
			require.Less(t, s.Values().Files.Total(), int64(1<<20))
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

// A snapshot that follows an incomplete pass has the rows that the pass has not reached, and the changes
// to the others.
func TestTransferCompletesPassOverRows(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	r.fill(7, 0, 12)
	require.NoError(t, r.s.Flush())
	x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10)
	x.interrupt(t, 6) // three segments of batches, and two of rows
	r.fill(7, 0, 1)
	x.segmentBytes = 1 << 30
	x.complete(t, false)
	require.InDelta(t, 6500, x.snapshotBytes, 500, "one batch and five rows")
}

func TestTransferWaitsForSenderThatIsBehind(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.fill(7, 0, 20)
	behind := openMem(t, db.NewMemFS())
	newTransfer(t, r.s, behind, 1<<30).complete(t, false)
	r.fill(7, 0, 1)
	x := newTransfer(t, r.s, openMem(t, db.NewMemFS()), 4<<10)
	x.interrupt(t, 3)
	x.from = behind
	_, err := x.stage()
	require.ErrorIs(t, err, ErrAppliedRegressed)
	require.Len(t, segmentNames(t, x.to), 2)
}
