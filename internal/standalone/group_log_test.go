package standalone

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// someTopic has the single topic t, with a few partitions.
type someTopic struct{}

func (someTopic) Topic(name string) (coordinator.Topic, bool) {
	return coordinator.Topic{ID: coordinator.TopicID{1}, Partitions: groupLogPartitions}, name == "t"
}
func (someTopic) Names() []string                  { return []string{"t"} }
func (someTopic) Watch(func(string)) (stop func()) { return func() {} }

const groupLogPartitions = 3

// Transactional and plain commits, transaction ends, compactions and reloads are interleaved at
// random. The newest record that is not in an aborted transaction wins.
func TestGroupLogTransactions(t *testing.T) {
	ctx := t.Context()
	s, err := store.Open(db.Options{Dir: t.TempDir(), Clock: base.SystemClock{}})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	p, err := s.Partition(1)
	require.NoError(t, err)
	log := &groupLog{local.OffsetsLog{Stored: p, Clock: base.SystemClock{}}, &Engine{Machine: local.Machine{Store: s}}}
	c, err := coordinator.New(coordinator.Options{Topics: someTopic{}, Partitions: 1,
		Logs: func(context.Context, int32) (coordinator.Log, error) { return log, nil }})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()

	commit := func(partition int32, offset base.Offset, producer *coordinator.Producer) error {
		_, err := c.CommitOffsets(ctx, coordinator.CommitRequest{Group: "g", Epoch: -1, Producer: producer,
			Offsets: []coordinator.OffsetCommit{{Topic: "t", Partition: partition, Offset: offset, LeaderEpoch: -1}}})
		return err
	}
	producer := func(id int64) *coordinator.Producer {
		_, ended := p.Transaction(id)
		return &coordinator.Producer{ID: id, Ended: ended}
	}
	end := func(id int64, committed bool) {
		marker := recordbatch.BuildMarker(recordbatch.Marker{Commit: committed}, id, 0, time.Now().UnixMilli())
		h, err := recordbatch.ParseHeader(marker)
		require.NoError(t, err)
		a := storetype.Append{Partition: p, Batch: marker, Header: h, Ended: producer(id).Ended}
		require.NoError(t, s.Append([]*storetype.Append{&a}, storetype.AppendHooks{}))
		require.NoError(t, a.Err)
		c.EndTransaction(0, id, committed, a.BaseOffset)
	}

	const producers = 3
	rnd := rand.New(rand.NewPCG(1, 2))
	var offset base.Offset // increases with each commit
	committed := make([]base.Offset, groupLogPartitions)
	pending := make([]map[int32]base.Offset, producers)
	for i := range pending {
		pending[i] = map[int32]base.Offset{}
	}
	for step := range 400 {
		partition, id := rnd.Int32N(groupLogPartitions), rnd.IntN(producers)
		offset++
		switch rnd.IntN(8) {
		case 0, 1:
			require.NoError(t, commit(partition, offset, nil))
			committed[partition] = offset
		case 2, 3, 4:
			require.NoError(t, commit(partition, offset, producer(int64(id))))
			pending[id][partition] = offset
		case 5:
			commits := rnd.IntN(2) == 0
			late := producer(int64(id))
			end(int64(id), commits)
			for partition, o := range pending[id] {
				if commits {
					committed[partition] = max(committed[partition], o)
				}
			}
			clear(pending[id])
			require.ErrorIs(t, commit(partition, offset, late), coordinator.ErrTransactionEnded)
		case 6:
			_, err := p.Compact(ctx, store.CompactOptions{})
			require.NoError(t, err)
		case 7:
			c.Unload(0)
		}
		for _, stable := range []bool{false, true} {
			got, err := c.FetchOffsets(ctx, coordinator.FetchRequest{Group: "g", RequireStable: stable,
				Partitions: []coordinator.TopicPartitions{{Topic: "t", Partitions: []int32{0, 1, 2}}}})
			require.NoError(t, err)
			for i, o := range got {
				open := false
				for _, of := range pending {
					open = open || of[int32(i)] != 0
				}
				require.Equal(t, stable && open, errors.Is(o.Err, coordinator.ErrUnstableOffset), "step %d", step)
				if o.Err == nil {
					require.Equal(t, committed[i], max(o.Offset, 0), "step %d", step)
				}
			}
		}
	}
	require.Less(t, p.CompactedTo(), p.HighWatermark())
	require.Positive(t, p.CompactedTo())

	// A newer producer owns the transactional id.
	older := producer(0)
	marker := recordbatch.BuildMarker(recordbatch.Marker{}, 0, 1, time.Now().UnixMilli())
	h, err := recordbatch.ParseHeader(marker)
	require.NoError(t, err)
	require.NoError(t, s.Append([]*storetype.Append{{Partition: p, Batch: marker, Header: h, Ended: older.Ended}}, storetype.AppendHooks{}))
	require.ErrorIs(t, commit(0, 1, older), coordinator.ErrProducerEpoch)
}
