package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// runFor runs a reader for ten seconds.
func (s *site) runFor(read func(ctx context.Context) error) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	if err := read(ctx); !errors.Is(err, context.DeadlineExceeded) {
		require.NoError(s, err)
	}
}

// process returns what the group "g" has not read yet.
func (s *site) process() (got []element) {
	s.Helper()
	s.runFor(func(ctx context.Context) error {
		return s.streams.Topic().Process(ctx, "g", func(_ *leat.Tx, e event) error {
			got = append(got, elementOf(e))
			return nil
		})
	})
	return got
}

// erase returns the tombstones that the streams keep.
func (s *site) erase() []leat.KeptTombstones {
	s.Helper()
	result, err := s.log.Erase(s.ctx, nil)
	require.NoError(s, err)
	return slices.DeleteFunc(result.Tombstones, func(t leat.KeptTombstones) bool { return t.Topic != topicName })
}

func TestProcessGetsOneRecordForADeletion(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("ann", 0, "a", "b")
		s.delete("ann")
		require.Equal(s, []element{{1, "a"}, {2, "b"}, {3, ""}}, s.process())
	})
}

// After the erasure, the partition's only record is a marker, which no group can mark.
func TestGroupHasNoLagAfterAnErasure(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		s.delete("ann")
		s.erase()
		s.runFor(func(ctx context.Context) error {
			var waiting sync.WaitGroup
			defer waiting.Wait()
			waiting.Go(func() {
				_ = s.streams.Topic().Process(ctx, "g", func(*leat.Tx, event) error { return errors.New("no event") })
			})
			time.Sleep(time.Second)
			require.NoError(s, s.log.WaitProcessed(ctx, "g", topicName))
			return nil
		})
	})
}

func TestProcessAppendsToOneStream(t *testing.T) {
	const n = 500
	everywhere(t, onePartition, func(s *site) {
		fixture.CreateTopic(s, s.log, "commands", leat.TopicConfig{Partitions: 1})
		var commands []string
		var want []element
		for i := range int64(n) {
			commands = append(commands, fmt.Sprint(i))
			want = append(want, element{i + 1, fmt.Sprint(i)})
		}
		fixture.Produce(s, s.log, "commands", 0, commands...)
		s.runFor(func(ctx context.Context) error {
			return s.log.Process(ctx, "g", []string{"commands"}, func(tx *leat.Tx, r leat.Record) error {
				return fixture.OnlyError(s.streams.AppendTx(tx, "ann", leat.AnyVersion, string(r.Value)))
			})
		})
		s.requireStream("ann", 0, want...)
	})
}

func TestQueueOrdersByStream(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		require.NoError(s, s.log.AlterQueue(s.ctx, "q", func(c *leat.QueueConfig) { c.OrderByKey = true }))
		s.append("ann", 0, "slow", "b")
		s.delete("ann")
		s.append("bob", 0, "c")
		var mu sync.Mutex
		var got []element
		s.runFor(func(ctx context.Context) error {
			return s.streams.Topic().Work(ctx, "q", func(_ context.Context, _ *leat.Job, e event) error {
				if e.Value == "slow" {
					time.Sleep(time.Second)
				}
				mu.Lock()
				defer mu.Unlock()
				got = append(got, elementOf(e))
				return nil
			})
		})
		require.Equal(s, []element{{1, "c"}, {1, "slow"}, {2, "b"}, {3, ""}}, got)
	})
}

func TestCancelJobsSelectsAStream(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a", "b")
		s.append("anna", 0, "c")
		worker, err := s.log.NewWorker(s.ctx, "q", []string{topicName})
		require.NoError(s, err)
		require.NoError(s, worker.Close())
		totals, err := s.log.CancelJobs(s.ctx, "q", leat.JobSelection{Key: []byte("ann")})
		require.NoError(s, err)
		require.EqualValues(s, 2, totals.Changed)
	})
}

// The manual tells Kafka consumers these rules.
func TestKafkaConsumerGetsKeysAndDeletions(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		s.delete("ann")
		client := s.newKafkaClient(kgo.ConsumeTopics(topicName))
		records := client.PollFetches(s.ctx).Records()
		require.Len(s, records, 4)
		event, marker, tombstone, announcement := records[0], records[1], records[2], records[3]
		require.Equal(s, "ann\x00\x01\x80\x00\x00\x00\x00\x00\x00\x01", string(event.Key[:len(event.Key)-7]))
		require.Len(s, event.Key, len("ann")+17)
		require.NotContains(s, string(marker.Key), "ann")
		require.Equal(s, []byte{}, marker.Value)
		require.Equal(s, event.Key, tombstone.Key)
		require.Nil(s, tombstone.Value)
		require.Nil(s, announcement.Value)
		deleted := []kgo.RecordHeader{{Key: "leat-deleted", Value: []byte("2")}}
		require.Equal(s, deleted, marker.Headers)
		require.Equal(s, deleted, announcement.Headers)
	})
}

func TestTombstoneWaitsForAClosedAggregate(t *testing.T) {
	standalone(t, leat.TopicConfig{DeleteRetention: time.Minute}, func(s *site) {
		s.append("bob", 0, "b")
		s.append("ann", 0, "a")
		a, err := concatenate(s.ctx, s.streams, 1)
		require.NoError(s, err)
		requireRows(s.T, map[string]string{"ann": "a;", "bob": "b;"}, a)
		require.NoError(s, a.Close())

		s.delete("ann")
		s.append("bob", 1, "c")
		for range 2 {
			time.Sleep(time.Hour)
			result, err := s.log.Erase(s.ctx, nil)
			require.ErrorContains(s, err, "joined.v1")
			require.Empty(s, result.Postponed)
		}
		a, err = concatenate(s.ctx, s.streams, 1)
		require.NoError(s, err)
		requireRows(s.T, map[string]string{"bob": "b;c;"}, a)
		s.erase()

		require.NoError(s, a.Close())
		a, err = concatenate(s.ctx, s.streams, 1)
		require.NoError(s, err)
		requireRows(s.T, map[string]string{"bob": "b;c;"}, a)
	})
}

func TestEraseKeepsTheTombstonesThatAReaderNeeds(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		require.Len(s, s.process(), 1)
		s.delete("ann")
		require.Len(s, s.erase(), 1)
		require.Equal(s, []element{{2, ""}}, s.process())
		require.Empty(s, s.erase())
		s.append("ann", 2, "b")
		require.Equal(s, []element{{3, "b"}}, s.process())
	})
}

func TestEraseKeepsTombstonesForAChosenRetention(t *testing.T) {
	standalone(t, leat.TopicConfig{DeleteRetention: time.Hour}, func(s *site) {
		s.append("ann", 0, "a")
		s.delete("ann")
		require.Len(s, s.erase(), 1)
	})
}

func TestAggregateNamesAnEventThatNoLongerDecodes(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		a, err := concatenate(s.ctx, s.streams, 1)
		require.NoError(s, err)
		requireRows(s.T, map[string]string{"ann": "a;"}, a)
		require.NoError(s, a.Close())

		failure := errors.New("another type")
		changed := leat.NewCodec(leat.StringCodec().Encode, func([]byte) (string, error) { return "", failure })
		reopened, err := leat.OpenStreams(s.ctx, s.log, topicName, leat.StringCodec(), changed, onePartition)
		require.NoError(s, err)
		require.ErrorIs(s, fixture.OnlyError(concatenate(s.ctx, reopened, 1)), failure)
	})
}

func TestEraseReportsNoTombstonesOfGroups(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		s.process()
		require.NoError(s, s.log.DeleteGroup(s.ctx, "g"))
		result, err := s.log.Erase(s.ctx, nil)
		require.NoError(s, err)
		require.Empty(s, result.Tombstones)
	})
}
