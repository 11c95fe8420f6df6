package kafka

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// Committed records are read, aborted ones are not, and an open transaction holds back later
// records. A newer producer with the same transactional ID fences the older one.
func TestTransactionOfKafkaClient(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	log := leattest.New(t, leattest.WithDir(dir))
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	store := func(c *kgo.Client, value string) {
		t.Helper()
		require.NoError(t, c.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr())
	}
	writer := func() *kgo.Client {
		return fixture.NewKafkaClient(t, addr, kgo.TransactionalID("writer"), kgo.DefaultProduceTopic("t"))
	}
	c := writer()
	for i, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		require.NoError(t, c.BeginTransaction())
		store(c, "a"+strconv.Itoa(i))
		store(c, "b"+strconv.Itoa(i))
		require.NoError(t, c.EndTransaction(t.Context(), end))
	}
	require.NoError(t, c.BeginTransaction())
	store(c, "open")
	plain := fixture.NewKafkaClient(t, addr, kgo.DefaultProduceTopic("t"))
	store(plain, "behind")

	require.Equal(t, []string{"a0", "b0", "a2", "b2"}, fixture.CommittedValues(t, log, "t"))

	next := writer()
	require.NoError(t, next.BeginTransaction()) // aborts the older producer's open transaction
	store(next, "next")
	require.NoError(t, next.EndTransaction(t.Context(), kgo.TryCommit))
	require.Equal(t, []string{"a0", "b0", "a2", "b2", "behind", "next"}, fixture.CommittedValues(t, log, "t"))
	err = c.ProduceSync(t.Context(), kgo.StringRecord("late")).FirstErr()
	require.True(t, isAny(err, kerr.InvalidProducerEpoch, kerr.ProducerFenced), "%v", err)

	// The state survives reopening the Log.
	require.NoError(t, log.Close())
	log = leattest.New(t, leattest.WithDir(dir))
	require.Equal(t, []string{"a0", "b0", "a2", "b2", "behind", "next"}, fixture.CommittedValues(t, log, "t"))
}

// A transaction completes even if a topic that it wrote to was recreated with fewer partitions. Its
// ID stays usable even if an administrator wrote markers to the coordinator's topic.
func TestTransactionOutlivesItsTopic(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	log := leattest.New(t, leattest.WithDir(dir))
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	write := func(addr string, partition int32, meanwhile func(c *kgo.Client)) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		c := fixture.NewKafkaClient(t, addr, kgo.TransactionalID("x"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(t, c.BeginTransaction())
		require.NoError(t, c.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: partition}).FirstErr())
		meanwhile(c)
		require.NoError(t, c.EndTransaction(ctx, kgo.TryCommit))
	}
	write(leattest.ServeKafka(t, log), 1, func(c *kgo.Client) {
		require.NoError(t, log.DeleteTopic(t.Context(), "t"))
		_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		all := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
		all.Topic = "__transaction_state"
		for n := range int32(50) {
			all.Partitions = append(all.Partitions, n)
		}
		marker := kmsg.NewWriteTxnMarkersRequestMarker()
		marker.ProducerID, marker.Topics = 1_000_000, append(marker.Topics, all)
		req := kmsg.NewPtrWriteTxnMarkersRequest()
		req.Markers = append(req.Markers, marker)
		resp, err := req.RequestWith(t.Context(), c)
		require.NoError(t, err)
		require.Zero(t, resp.Markers[0].Topics[0].Partitions[0].ErrorCode)
	})
	require.NoError(t, log.Close())
	log = leattest.New(t, leattest.WithDir(dir))
	write(leattest.ServeKafka(t, log), 0, func(*kgo.Client) {})
}

func isAny(err error, targets ...error) bool {
	for _, target := range targets {
		if err == target {
			return true
		}
	}
	return false
}

// Group members join and leave while copying each record to another topic exactly once, committing
// its offset in the same transaction. Some transactions are aborted.
func TestTransactionsOfGroup(t *testing.T) {
	t.Parallel()
	const records, workers = 600, 3
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = leat.AtOnce }))
	for _, name := range []string{"in", "out"} {
		_, err := log.CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
	}
	addr := leattest.ServeKafka(t, log)
	in := fixture.NewKafkaClient(t, addr, kgo.DefaultProduceTopic("in"))
	for i := range records {
		in.Produce(t.Context(), kgo.StringRecord(strconv.Itoa(i)), func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("producing the input: %v", err)
			}
		})
	}
	require.NoError(t, in.Flush(t.Context()))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var moved atomic.Int64
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(w)))
			for ctx.Err() == nil { // each time as a new member
				err := moveSome(ctx, addr, fmt.Sprintf("worker-%d", w), rng, func(n int) {
					if moved.Add(int64(n)) >= records {
						cancel()
					}
				})
				if err != nil && ctx.Err() == nil {
					t.Errorf("worker %d: %v", w, err)
					cancel()
				}
			}
		})
	}
	all.Wait()
	seen := make(map[string]int)
	for _, v := range fixture.CommittedValues(t, log, "out") {
		seen[v]++
	}
	require.Len(t, seen, records)
	for v, n := range seen {
		require.Equal(t, 1, n, "record %s", v)
	}
}

// moveSome joins the group, runs a few transactions and leaves. It calls moved with the record
// count of each committed transaction.
func moveSome(ctx context.Context, addr, id string, rng *rand.Rand, moved func(n int)) error {
	s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(addr), kafkatest.AwaitPartitions(), kgo.TransactionalID(id), kgo.DefaultProduceTopic("out"),
		kgo.ConsumerGroup("movers"), kgo.ConsumeTopics("in"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer s.Close()
	for range 2 + rng.IntN(4) {
		fetches := s.PollRecords(ctx, 1+rng.IntN(60))
		if ctx.Err() != nil {
			return nil
		}
		if err := fetches.Err(); err != nil {
			return err
		}
		if err := s.Begin(); err != nil {
			return err
		}
		n := 0
		fetches.EachRecord(func(r *kgo.Record) {
			n++
			s.Produce(ctx, kgo.StringRecord(string(r.Value)), nil)
		})
		try := kgo.TryCommit
		if rng.IntN(4) == 0 {
			try = kgo.TryAbort
		}
		committed, err := s.End(context.WithoutCancel(ctx), try)
		if err != nil {
			return err
		}
		if committed {
			moved(n)
		}
	}
	return nil
}
