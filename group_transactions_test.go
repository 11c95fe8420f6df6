package leat

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// An open transaction may change a partition's committed offset. The member reads its other
// partitions in the meantime, and starts on that one as soon as the transaction ends.
func TestGroupWaitsForTransactions(t *testing.T) {
	for _, commits := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l, err := Open(t.Context(), Config{InMemory: true})
			require.NoError(t, err)
			defer l.Close()
			mustTopic(t, l, "t", TopicConfig{Partitions: 2})
			for p := range int32(2) {
				produceTo(t, l, "t", p, "a", "b", "c")
			}
			c, err := l.groups.get(t.Context(), true)
			require.NoError(t, err)
			_, err = c.CommitOffsets(t.Context(), coordinator.CommitRequest{Group: "g", Epoch: -1, Producer: &coordinator.Producer{ID: 7, Ended: -1},
				Offsets: []coordinator.OffsetCommit{{Topic: "t", Offset: 2, LeaderEpoch: -1}}})
			require.NoError(t, err)

			g, err := l.JoinGroup(t.Context(), "g", []string{"t"}, StartAt(Earliest))
			require.NoError(t, err)
			rs, err := g.Poll(t.Context(), 10)
			require.NoError(t, err)
			require.Len(t, rs, 3)
			require.EqualValues(t, 1, rs[0].Partition)
			require.Equal(t, []TopicPartition{{"t", 1}}, g.Assignment())
			polled := make(chan []Record)
			go func() {
				rs, err := g.Poll(t.Context(), 10)
				require.NoError(t, err)
				polled <- rs
			}()
			synctest.Wait()

			began := time.Now()
			number := c.PartitionFor("g")
			part, err := l.partition(TopicPartition{Topic: offsetsTopic, Partition: number})
			require.NoError(t, err)
			stored, err := part.local()
			require.NoError(t, err)
			a := store.Append{Partition: stored, Ended: -1,
				Batch: recordbatch.BuildMarker(recordbatch.Marker{Commit: commits}, 7, 0, time.Now().UnixMilli())}
			a.Header, err = recordbatch.ParseHeader(a.Batch)
			require.NoError(t, err)
			require.NoError(t, l.store.Append([]*store.Append{&a}, store.AppendHooks{}))
			require.NoError(t, a.Err)
			c.EndTransaction(number, 7, commits, a.BaseOffset)
			rs = <-polled
			require.Len(t, rs, map[bool]int{false: 3, true: 1}[commits])
			require.Zero(t, rs[0].Partition)
			require.Zero(t, time.Since(began), "the member was notified")
			require.NoError(t, g.Close())
		})
	}
}
