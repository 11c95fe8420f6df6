package store

import (
	"bytes"
	"encoding/hex"
	"math"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// newCommit returns a commit with a batch of one value for each partition.
func (r *replica) newCommit(value string, to ...base.PartitionID) *storetype.ShardCommit {
	c := &storetype.ShardCommit{Slot: storetype.Slot{Node: 1, Number: 0}, Sequence: storetype.Sequence{0, 1, uint64(r.last + 1)}}
	for _, id := range to {
		c.Parts = append(c.Parts, storetype.CommitPart{Partition: id, Batch: sealed(r.t, -1, -1, -1, r.now, value).Batch})
	}
	return c
}

func (r *replica) saveCommit(c *storetype.ShardCommit) {
	r.last++
	saveLog(r.t, r.s, LogUpdate{Shard: r.id, Replica: 1, Entries: []LogEntry{commitEntry(r.last, c.AppendTo(nil))}})
}

// commit saves and applies a commit, and returns its outcome.
func (r *replica) commit(c *storetype.ShardCommit) Outcome {
	r.t.Helper()
	r.saveCommit(c)
	r.apply(func(a *Apply) {
		_, err := a.Update(CommitCommand{Encoded: c.AppendTo(nil), Position: r.last, Epoch: 1, NowMillis: r.now})
		require.NoError(r.t, err)
	})
	receipt, err := r.s.Receipt(r.id, c)
	require.NoError(r.t, err)
	return receipt.Outcome
}

func TestCommitEntryIsReadBackWhole(t *testing.T) {
	t.Parallel()
	for _, size := range []int{10, 200 << 10} { // in Pebble, and in the value log
		fs := db.NewMemFS()
		s := openMem(t, fs)
		r := newReplica(t, s, 16)
		r.create(7, 8, 9)
		require.Less(t, s.Format(), byte(db.FormatCommits))
		c := r.newCommit(strings.Repeat("v", size), 9, 7, 8)
		r.saveCommit(c)
		require.NoError(t, s.Close())

		s = openMem(t, fs)
		require.EqualValues(t, db.FormatCommits, s.Format(), "before the entry is applied")
		require.Equal(t, size > 10, countKeys(t, s, keys.KindValue) > 0)
		require.Equal(t, []LogEntry{commitEntry(r.last, c.AppendTo(nil))}, readLog(t, s, 16, 1, r.last, r.last+1))
		require.NoError(t, s.Close())
	}
}

func TestCommitBatchesAreRemovedWithTheirEntry(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	defer s.Close()
	r := newReplica(t, s, 16)
	r.create(7, 8)
	stored := func(at base.RaftIndex) []bool { return []bool{hasPosition(t, s, 7, at), hasPosition(t, s, 8, at)} }

	r.saveCommit(r.newCommit("overwritten", 7, 8))
	r.last--
	overwritten := r.save(0, nil)
	require.Equal(t, []bool{false, false}, stored(overwritten))

	kept := r.newCommit("kept", 7, 8)
	require.Equal(t, Committed, r.commit(kept))
	committed := r.last
	require.Equal(t, Committed, r.commit(kept))
	repeated := r.last
	require.Equal(t, PartitionMissing, r.commit(r.newCommit("rejected", 7, 8, 9)))
	rejected := r.last
	r.trim(7, 1)
	require.Len(t, readLog(t, s, 16, 1, committed, rejected+1), 3, "the log still needs the batches")

	require.NoError(t, s.RemoveLogTo(16, 1, r.last))
	require.Equal(t, []bool{false, true}, stored(committed))
	require.Equal(t, []bool{false, false}, stored(repeated))
	require.Equal(t, []bool{false, false}, stored(rejected))
	require.False(t, hasPosition(t, s, 9, rejected))
	require.EqualValues(t, 1, r.partition(8).HighWatermark())
}

func TestCorruptBatchOfACommitNamesItsPartition(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	defer s.Close()
	r := newReplica(t, s, 16)
	r.create(7, 8)
	c := r.newCommit("value", 7, 8)
	r.saveCommit(c)
	flipped := bytes.Clone(c.Parts[1].Batch)
	flipped[len(flipped)-2] ^= 1
	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Position(8, r.last), flipped, pebble.Sync))
	err := s.LogEntries(16, 1, r.last, r.last+1, math.MaxUint64, func(LogEntry) (bool, error) { return true, nil })
	require.ErrorIs(t, err, storetype.ErrCorrupt)
	require.ErrorContains(t, err, "partition 8")
}

func TestCommitEndsItsHolds(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	defer s.Close()
	r := newReplica(t, s, 16)
	r.create(7, 8)
	holding := func(c *storetype.ShardCommit, id int64) *storetype.ShardCommit {
		r.step(7, queue.Op{Key: queue.HoldKey(id), Value: []byte("held")})
		with := *c
		with.Holds = []storetype.CommitHold{{Partition: 7, Group: "g", ID: id}}
		return &with
	}
	state := func(id int64) [2]string {
		return [2]string{r.shareValue(7, queue.HoldKey(id)), r.shareValue(7, queue.ReceiptKey(id))}
	}

	accepted := holding(r.newCommit("a", 8), 1)
	r.hold(7, 9, 4000, 0)
	unowned, err := r.partition(7).UnownedHolds("g")
	require.NoError(t, err)
	require.Equal(t, accepted.Holds, unowned, "without that of a transaction")
	require.Equal(t, Committed, r.commit(accepted))
	require.Equal(t, [2]string{"", "held"}, state(1))

	require.Equal(t, Committed, r.commit(holding(accepted, 2)))
	require.Equal(t, [2]string{}, state(2), "a repeated copy aborts its own hold")

	require.Equal(t, PartitionMissing, r.commit(holding(r.newCommit("b", 9), 3)))
	require.Equal(t, [2]string{}, state(3))

	late := r.newCommit("c", 8)
	late.Holds = []storetype.CommitHold{{Partition: 7, Group: "g", ID: 3}}
	require.Equal(t, HoldEnded, r.commit(late))
	require.EqualValues(t, 1, r.partition(8).HighWatermark())
}

func TestCommitRejectsBatchOfAProducer(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	defer s.Close()
	r := newReplica(t, s, 16)
	r.create(7, 8)
	c := r.newCommit("v", 7, 8)
	c.Parts[1].Batch = sealed(t, 4000, 0, 0, r.now, "v").Batch
	require.Equal(t, Invalid, r.commit(c))
	require.Zero(t, r.partition(7).HighWatermark())
}

func TestReceiptEncodingDoesNotChange(t *testing.T) {
	t.Parallel()
	r := Receipt{storetype.Sequence{1, 2, 300}, Committed, []StoredBatch{{7, -1}}}
	require.Equal(t, "0101"+"0102ac02"+"0701", hex.EncodeToString(r.AppendTo(nil)))
	require.Equal(t, keys.ShardSetting(16, "commit-3-63"), receiptKey(16, storetype.Slot{Node: 3, Number: 63}))
}

func FuzzShardCommit(f *testing.F) {
	f.Add((&storetype.ShardCommit{Slot: storetype.Slot{Node: 1, Number: 2}, Sequence: storetype.Sequence{3, 4, 5}, Holds: []storetype.CommitHold{{Partition: 6, Group: "g", ID: 7}},
		Parts: []storetype.CommitPart{{Partition: 8, Batch: []byte("batch"), Conditions: nil}, {Partition: 9, Batch: nil, Conditions: &storetype.UpdateConditions{Rows: []storetype.RowCondition{{Key: []byte("k"), Offset: 1}}}}}}).AppendTo(nil))
	f.Add((&Receipt{storetype.Sequence{1, 2, 3}, Committed, []StoredBatch{{7, 8}}}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := DecodeReceipt(b); err == nil {
			again, err := DecodeReceipt(r.AppendTo(nil))
			require.NoError(t, err)
			require.Equal(t, r, again)
		}
		c, err := DecodeShardCommit(b)
		if err != nil {
			return
		}
		again, err := DecodeShardCommit(c.AppendTo(nil))
		require.NoError(t, err)
		require.Equal(t, c, again)
		var batches []byte
		for _, p := range c.Parts {
			batches = append(batches, p.Batch...)
		}
		require.True(t, bytes.Equal(batches, commitEntry(1, b).Payload))
	})
}
