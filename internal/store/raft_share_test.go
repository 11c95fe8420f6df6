package store

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// headOnly hides the keys of a test from package queue, which could not decode them.
type headOnly struct{ Share }

func (headOnly) Scan([]byte, []byte, func(key, value []byte) bool) error { return nil }

// nextStep returns a step that continues a share partition with ops.
func nextStep(t testing.TB, x Share, ops ...queue.Op) queue.Write {
	t.Helper()
	q, err := queue.Load(headOnly{x}, nil, queue.Config{}, queue.Time{})
	require.NoError(t, err)
	require.NoError(t, q.Reset(1, 0))
	w, _, err := q.End()
	require.NoError(t, err)
	w.Clear, w.Ops = false, append(w.Ops, ops...)
	return w
}

func shareOp(key string, value []byte) queue.Op { return queue.Op{Key: []byte(key), Value: value} }

// parts applies parts of steps in one Apply, and returns the result of the last.
func (r *replica) parts(id base.PartitionID, parts ...[]byte) (err error) {
	r.t.Helper()
	r.save(0, nil)
	r.apply(func(a *Apply) {
		for _, part := range parts {
			err = a.Step(id, part)
		}
	})
	return err
}

func (r *replica) step(id base.PartitionID, ops ...queue.Op) {
	r.t.Helper()
	require.NoError(r.t, r.parts(id, EncodeStep("g", nextStep(r.t, r.partition(id).Share("g"), ops...))...))
}

func (r *replica) hold(id base.PartitionID, hold, producer int64, epoch int16) {
	r.t.Helper()
	w := nextStep(r.t, r.partition(id).Share("g"), queue.Op{Key: queue.HoldKey(hold), Value: []byte("held")})
	w.Holds = []queue.Hold{{ID: hold, Owner: queue.Owner{ProducerID: producer, Epoch: epoch}}}
	require.NoError(r.t, r.parts(id, EncodeStep("g", w)...))
}

func (r *replica) shareValue(id base.PartitionID, key []byte) string {
	r.t.Helper()
	v, err := r.partition(id).Share("g").Get(key)
	require.NoError(r.t, err)
	return string(v)
}

func TestStepOfDeposedLeaderIsRejected(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	x := r.partition(7).Share("g")
	first := EncodeStep("g", nextStep(t, x, shareOp("k", []byte("first"))))[0]
	late := EncodeStep("g", nextStep(t, x, shareOp("k", []byte("late"))))[0]
	require.ErrorIs(t, r.parts(8, first), ErrUnknownPartition)
	require.ErrorIs(t, r.parts(7, first[:len(first)-1]), recordbatch.ErrInvalidRecord)
	require.False(t, r.s.HasShares(), "earlier versions still open the directory")

	require.ErrorIs(t, r.parts(7, first, late), queue.ErrStale)
	require.ErrorIs(t, r.parts(7, late), queue.ErrStale)
	require.Equal(t, "first", r.shareValue(7, []byte("k")))
	require.True(t, r.s.HasShares())

	last := EncodeStep("g", nextStep(t, x, shareOp("l", []byte("last"))))[0]
	r.save(0, nil)
	r.apply(func(a *Apply) {
		require.NoError(t, a.Step(7, last))
		require.NoError(t, a.DropPartition(7, r.last))
	})
	require.Zero(t, countKeys(t, r.s, keys.KindShare))
}

func TestStepInPartsIsAtomic(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	large := func(b byte) [][]byte {
		return EncodeStep("g", nextStep(t, r.partition(7).Share("g"), shareOp("k", bytes.Repeat([]byte{b}, stepPartBytes))))
	}
	a, b := large('a'), large('b')
	require.Len(t, a, 2)
	require.ErrorIs(t, r.parts(7, a[0], b[0], a[1]), queue.ErrStale)
	require.NoError(t, r.parts(7, b[0]))
	groups, err := r.s.ShareGroups(7)
	require.NoError(t, err)
	require.Empty(t, groups)
	require.NoError(t, r.parts(7, b[1]))
	require.Equal(t, stepPartBytes, bytes.Count([]byte(r.shareValue(7, []byte("k"))), []byte("b")))
	require.Equal(t, 2, countKeys(t, r.s, keys.KindShare))

	w := nextStep(t, r.partition(7).Share("g"))
	w.Clear = true
	require.NoError(t, r.parts(7, a[0], EncodeStep("g", w)[0]))
	require.Equal(t, 1, countKeys(t, r.s, keys.KindShare), "only the head is left")
}

func TestMarkersEndHolds(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	r.hold(7, 1, 10, 0)
	r.hold(7, 2, 11, 0)
	r.hold(7, 3, 12, 0) // its marker is lost with a quorum
	r.hold(7, 4, 12, 5)
	r.hold(7, 5, 13, 0)
	r.end(7, 10, 1, commits)
	r.end(7, 11, 1, aborts)
	r.end(7, 12, 6, commits)
	r.hold(7, 6, 11, 0) // its marker came first
	r.hold(7, 7, 11, 1)
	r.end(7, 11, 2, commits)
	for id, want := range map[int64][2]string{1: {"", "held"}, 2: {}, 3: {}, 4: {"", "held"}, 5: {"held", ""}, 6: {}, 7: {"", "held"}} {
		require.Equal(t, want, [2]string{r.shareValue(7, queue.HoldKey(id)), r.shareValue(7, queue.ReceiptKey(id))}, "hold and receipt %d", id)
	}
	r.hold(7, 8, 11, 1)
	require.Empty(t, r.shareValue(7, queue.HoldKey(8)), "no marker would end it")
}

// A replica gets the share partitions whole, whether it is empty, has a prefix, or resumes from segments.
func TestTransferIncludesSharePartitions(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7, 8)
	r.fill(7, 0, 20)
	without := hashOf(t, r.s, 16, nil)
	r.step(7, shareOp("finished", []byte("v")))
	r.step(8)
	with := hashOf(t, r.s, 16, nil)
	r.step(8, shareOp("k", []byte("v")))
	require.NotEqual(t, without, with)
	require.NotEqual(t, with, hashOf(t, r.s, 16, nil))
	stream := export(t, r.s, 16)
	require.EqualValues(t, streamVersionShares, stream[len(streamMagic)])

	disk := faultdisk.NewMem()
	to := openMem(t, disk)
	require.NoError(t, to.SetBootstrap(16, 1, []byte("b")))
	_, err := importShard(to, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	requireSameShard(t, r.s, openMem(t, disk.CrashClone(vfs.CrashCloneCfg{})), false)

	r.step(7, shareOp("finished", nil))
	r.hold(7, 1, 10, 0)
	r.fill(7, 20, 60)
	for _, to := range []*Store{to, openMem(t, db.NewMemFS())} {
		x := newTransfer(t, r.s, to, 10_000)
		x.interrupt(t, 2)
		x.complete(t, false)
		require.Less(t, x.snapshotBytes, 10_000)
		require.Equal(t, countKeys(t, r.s, keys.KindShare), countKeys(t, to, keys.KindShare))

		other := &replica{t: t, s: to, id: 16, last: r.last, now: r.now}
		other.end(7, 10, 1, commits)
		require.Equal(t, "held", other.shareValue(7, queue.ReceiptKey(1)))
		require.NoError(t, to.RemoveReplica(16, 1))
		require.NoError(t, to.RemoveShard(16))
		require.Zero(t, countKeys(t, to, keys.KindShare))
	}
}

func TestAdoptShardAbortsHolds(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	p, err := s.Partition(7)
	require.NoError(t, err)
	x := p.Share("g")
	require.NoError(t, x.Write(nextStep(t, x, queue.Op{Key: queue.HoldKey(1), Value: []byte("open")}, queue.Op{Key: queue.ReceiptKey(2), Value: []byte("committed")}), nil))
	require.NoError(t, s.Update(func(tx *Tx) error {
		return tx.AdoptShard(AdoptedShard{Shard: 16, Replica: 1, Partitions: []AdoptedPartition{{ID: 7}},
			Records: func(base.RaftIndex, uint64) (AdoptedRecords, error) {
				return AdoptedRecords{[]byte("b"), []byte("s"), []byte("s")}, nil
			}})
	}))
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	_, err = importShard(r.s, 16, bytes.NewReader(export(t, s, 16)), nil, nil)
	require.NoError(t, err)
	require.Empty(t, r.shareValue(7, queue.HoldKey(1)))
	require.Equal(t, "committed", r.shareValue(7, queue.ReceiptKey(2)))
}

func FuzzStep(f *testing.F) {
	f.Add(EncodeStep("g", queue.Write{Sequence: 5, Clear: true, Holds: []queue.Hold{{ID: 6, Owner: queue.Owner{ProducerID: 7, Epoch: 8}}},
		Ops: []queue.Op{{Key: queue.HeadKey(), Value: []byte{1}}, {Key: queue.HoldKey(6)}}})[0])
	f.Fuzz(func(t *testing.T, b []byte) {
		var part, again stepPart
		if !part.decode(b) {
			return
		}
		require.True(t, again.decode(part.appendTo(nil)))
		require.Equal(t, part, again)
		if w, ok := decodeStep(part.data); ok {
			same, ok := decodeStep(appendStep(nil, w))
			require.True(t, ok)
			require.Equal(t, w, same)
		}
	})
}
