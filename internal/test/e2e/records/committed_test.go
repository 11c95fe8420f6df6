package records

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// inTransaction stores transactional records, and endTransaction stores the marker.
func inTransaction(t testing.TB, l *leat.Log, topic *leat.Topic, producer int64, seq int32, values ...string) {
	t.Helper()
	fixture.AppendBatch(t, l, topic, 0, batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: producer, BaseSequence: seq, Transactional: true}, 1, values...))
}

func endTransaction(t testing.TB, l *leat.Log, topic *leat.Topic, producer int64, commit bool) {
	t.Helper()
	fixture.AppendBatch(t, l, topic, 0, recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, producer, 0, 1))
}

// A consumer gets a transaction's records when it commits, and waits for that without a timer. With
// WithUncommitted it gets them immediately.
func TestConsumersReadCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		tp := leat.TopicPartition{Topic: "t", Partition: 0}
		fixture.Produce(t, l, "t", 0, "a")
		inTransaction(t, l, topic, 7, 0, "aborted", "aborted")
		inTransaction(t, l, topic, 8, 0, "b")
		fixture.Produce(t, l, "t", 0, "c")

		all := fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithUncommitted())
		rs, err := all.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, []string{"0:0=a", "0:1=aborted", "0:2=aborted", "0:3=b", "0:4=c"}, fixture.Values(rs))

		c := fixture.NewConsumer(t, l, leat.Assign("t"))
		late := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(leat.Latest))
		toEnd := func() (got []string) {
			for r, err := range fixture.NewConsumer(t, l, leat.Assign("t")).RecordsToEnd(t.Context()) {
				require.NoError(t, err)
				got = append(got, string(r.Value))
			}
			return got
		}
		require.Equal(t, []string{"a"}, toEnd(), "it does not wait for the transactions")
		synctest.Wait() // a dialed consumer learns of open transactions in the background
		require.Equal(t, int64(1), c.Lag()[tp])
		rs, err = c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, []string{"0:0=a"}, fixture.Values(rs))
		require.Zero(t, c.Lag()[tp])

		got := make(chan []string, 2)
		for _, c := range []*leat.Consumer{c, late} {
			go func() {
				var all []string
				for len(all) < 2 {
					rs, err := c.Poll(t.Context(), 1)
					if err != nil {
						t.Error(err)
						break
					}
					all = append(all, fixture.Values(rs)...)
				}
				got <- all
			}()
		}
		synctest.Wait()
		endTransaction(t, l, topic, 8, true)
		synctest.Wait()
		require.Empty(t, got, "an older transaction is open")
		endTransaction(t, l, topic, 7, false)
		for range 2 {
			require.Equal(t, []string{"0:3=b", "0:4=c"}, <-got, "also for a consumer that started at the end")
		}
		require.Equal(t, []string{"a", "b", "c"}, toEnd())
		require.Zero(t, c.Lag()[tp], "only markers are left")
		fixture.Produce(t, l, "t", 0, "d")
		rs, err = c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, []string{"0:7=d"}, fixture.Values(rs))
		require.NoError(t, c.Seek(tp, 2))
		rs, err = c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, []string{"0:3=b", "0:4=c", "0:7=d"}, fixture.Values(rs), "from the middle of what was aborted")
	})
}

// This test seeks back and forth within a single fetch.
func TestReadCommittedSeekWithinFetch(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	var want []string
	at := 0
	for i := range int32(20) {
		commit := i%3 == 0
		for j := range int32(2) {
			inTransaction(t, l, topic, 7, 2*i+j, fmt.Sprint(commit))
			if commit {
				want = append(want, fmt.Sprintf("0:%d=true", at))
			}
			at++
		}
		endTransaction(t, l, topic, 7, commit)
		at++
	}
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	for range 2 {
		for i := range want {
			for range 2 {
				rs, err := c.Poll(t.Context(), 1)
				require.NoError(t, err)
				require.Equal(t, want[i:i+1], fixture.Values(rs))
				require.NoError(t, c.Seek(leat.TopicPartition{Topic: "t", Partition: 0}, rs[0].Offset))
			}
			_, err := c.Poll(t.Context(), 1)
			require.NoError(t, err)
		}
		require.NoError(t, c.SeekToBeginning())
	}
}

func TestGroupsReadCommitted(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	inTransaction(t, l, topic, 7, 0, "aborted")
	inTransaction(t, l, topic, 8, 0, "b")
	endTransaction(t, l, topic, 8, true)
	all := fixture.JoinGroup(t, l, "all", []string{"t"}, leat.WithUncommitted())
	require.Equal(t, []string{"0:0=aborted", "0:1=b"}, fixture.Values(fixture.Collect(t, all, 2)))
	endTransaction(t, l, topic, 7, false)
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, g, 1)))
}
