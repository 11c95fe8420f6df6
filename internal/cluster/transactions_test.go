package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// client returns a Kafka producer for the whole cluster. It loads the producer id first: franz-go
// holds a sync.Mutex while it does, and a second sink that waited for it would stop the virtual clock.
func (c *testCluster) client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kafkatest.AwaitPartitions(), kgo.MetadataMinAge(10 * time.Millisecond)}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	_, _, err = client.ProducerID(kafkatest.Context(t))
	require.NoError(t, err)
	return client
}

// version makes every second client use transaction version 1 (KIP-98), which adds partitions
// explicitly and keeps its epoch.
func version(n int) kgo.Opt {
	if n%2 == 1 {
		return kgo.MaxVersions(kversion.V3_5_0())
	}
	return kgo.MaxVersions(kversion.Stable())
}

// awaitCommitted counts the values that a node's Consumer reads from a topic until enough returns
// true. It must wait, because the last markers are written after the response to the producer.
func awaitCommitted(t testing.TB, log *leat.Log, topic string, enough func(values map[string]int, records int) bool) map[string]int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := log.NewConsumer(leat.Assign(topic))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	values, records := make(map[string]int), 0
	for r, err := range c.Records(ctx) {
		require.NoError(t, err, "%d records came: %v", records, values)
		values[string(r.Value)]++
		if records++; enough(values, records) {
			break
		}
	}
	return values
}

// committedValues counts the values that a node's Consumer reads up to the end of a topic.
func committedValues(t testing.TB, log *leat.Log, topic string) map[string]int {
	t.Helper()
	c, err := log.NewConsumer(leat.Assign(topic))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	values := make(map[string]int)
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		values[string(r.Value)]++
	}
	return values
}

// Transactions span partitions with different leaders, one of which is the coordinator. Every node
// reads committed records and skips aborted ones, and an open transaction holds back later records.
// The fourth node has no replica. A newer producer with the same transactional id fences the older.
func TestTransactionsOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes, partitions = 4, 6
		c := newCluster(t, nodes)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		writer := func() *kgo.Client {
			return c.client(t, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		}
		store := func(client *kgo.Client, value string) {
			t.Helper()
			var rs []*kgo.Record
			for p := range int32(partitions) {
				rs = append(rs, &kgo.Record{Topic: "t", Partition: p, Value: []byte(value)})
			}
			require.NoError(t, client.ProduceSync(ctx, rs...).FirstErr())
		}
		check := func(values ...string) {
			t.Helper()
			want := make(map[string]int)
			for _, v := range values {
				want[v] = partitions
			}
			for id := 1; id <= nodes; id++ {
				got := awaitCommitted(t, c.Node(id), "t", func(_ map[string]int, n int) bool { return n == partitions*len(values) })
				require.Equal(t, want, got, "node %d", id)
				require.Equal(t, want, committedValues(t, c.Node(id), "t"), "node %d", id)
			}
		}
		first := writer()
		for i, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
			require.NoError(t, first.BeginTransaction())
			store(first, "a"+strconv.Itoa(i))
			store(first, "b"+strconv.Itoa(i))
			require.NoError(t, first.EndTransaction(ctx, end))
		}
		check("a0", "b0", "a2", "b2")
		require.NoError(t, first.BeginTransaction())
		store(first, "open")
		store(c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "behind")
		check("a0", "b0", "a2", "b2")

		next := writer()
		require.NoError(t, next.BeginTransaction()) // aborts the older producer's open transaction
		store(next, "next")
		require.NoError(t, next.EndTransaction(ctx, kgo.TryCommit))
		check("a0", "b0", "a2", "b2", "behind", "next")
		err = first.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("late")}).FirstErr()
		require.True(t, errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.ProducerFenced), "%v", err)
	})
}

// Producers write transactions over all partitions while leaders and coordinators are killed. Each
// transaction is atomic, and matches the outcome reported to its producer.
func TestTransactionsSurviveNodeFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writers, partitions = 3, 3
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		w := transactionWriters{outcomes: make(map[string]outcome)}
		stop := make(chan struct{})
		for i := range writers {
			w.Go(func() {
				for n := 0; ; n++ {
					select {
					case <-stop:
						return
					case <-time.After(10 * time.Millisecond):
						_ = w.write(ctx, c, i, n, partitions) // may fail with a node; check verifies the outcomes
					}
				}
			})
		}
		victims := []func(by *cluster.Node) (int32, error){
			func(by *cluster.Node) (int32, error) { return by.TransactionCoordinatorOf(ctx, "writer-0") },
			func(*cluster.Node) (int32, error) { return int32(c.Leader("t", 0)), nil },
		}
		for _, find := range victims {
			w.await(ctx, t, 5)
			id, err := find(c.at(1))
			require.NoError(t, err)
			c.Kill(int(id))
			w.await(ctx, t, 5)
			c.Start(int(id))
		}
		close(stop)
		w.Wait()
		for i := range writers { // first ends any transaction that the writer left open
			require.NoError(t, w.write(ctx, c, i, -1, partitions, kgo.RequestRetries(1000))) // enough for an election
		}
		for id := 1; id <= 3; id++ {
			w.check(t, c.Node(id), writers, partitions)
		}
	})
}

// outcome is what a producer knows of its transaction.
type outcome int

const (
	unknown outcome = iota
	committed
	aborted
)

// transactionWriters records transactions, each of which writes one value to all partitions.
type transactionWriters struct {
	sync.WaitGroup
	mu       sync.Mutex
	outcomes map[string]outcome // by value
	commits  int
}

// transactionsOfProcess is the most transactions that one producer instance writes. The last is
// committed.
const transactionsOfProcess = 12

// write runs one producer instance of a transactional id until an operation fails.
func (w *transactionWriters) write(ctx context.Context, c *testCluster, writer, process, partitions int, opts ...kgo.Opt) error {
	id := "writer-" + strconv.Itoa(writer)
	client, err := kgo.NewClient(append(opts, version(writer), kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kafkatest.AwaitPartitions(), kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(10*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for n := range transactionsOfProcess {
		value := fmt.Sprintf("%s-%d-%d", id, process, n)
		var rs []*kgo.Record
		for p := range int32(partitions) {
			rs = append(rs, &kgo.Record{Topic: "t", Partition: p, Value: []byte(value)})
		}
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		// BeginTransaction may leave the producer id to the sinks; see testCluster.client.
		if _, _, err := client.ProducerID(ctx); err != nil {
			return err
		}
		w.note(value, unknown)
		err := client.ProduceSync(ctx, rs...).FirstErr()
		end, is := kgo.TryCommit, committed
		if err != nil || n%4 == 2 {
			end, is = kgo.TryAbort, aborted
		}
		if err := client.EndTransaction(ctx, end); err != nil {
			return err
		}
		w.note(value, is)
	}
	return nil
}

func (w *transactionWriters) note(value string, is outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outcomes[value] = is
	if is == committed {
		w.commits++
	}
}

// await waits until n more transactions are committed.
func (w *transactionWriters) await(ctx context.Context, t testing.TB, n int) {
	t.Helper()
	count := func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.commits
	}
	from := count()
	require.Eventually(t, func() bool { return ctx.Err() != nil || count() >= from+n }, time.Minute, 10*time.Millisecond)
	require.NoError(t, ctx.Err())
}

// check verifies that a node's records match the outcomes that the writers saw.
func (w *transactionWriters) check(t testing.TB, log *leat.Log, writers, partitions int) {
	t.Helper()
	got := awaitCommitted(t, log, "t", func(values map[string]int, _ int) bool {
		for i := range writers {
			if values[fmt.Sprintf("writer-%d--1-%d", i, transactionsOfProcess-1)] < partitions {
				return false
			}
		}
		return true
	})
	for value, is := range w.outcomes {
		n := got[value]
		require.True(t, n == 0 || n == partitions, "%s is in %d of %d partitions", value, n, partitions)
		require.True(t, is == unknown || (is == committed) == (n > 0), "%s has outcome %d and is in %d partitions", value, is, n)
	}
}

// A transaction's outcome is decided, but its partition is unreachable when the coordinator dies.
// The next coordinator writes the marker.
func TestNextCoordinatorEndsTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1, ReplicationFactor: 1})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		writes := c.Leader("t", 0)
		id, coordinates := "", writes
		for n := 0; coordinates == writes; n++ {
			id = "x" + strconv.Itoa(n)
			at, err := c.at(writes).TransactionCoordinatorOf(ctx, id)
			require.NoError(t, err)
			coordinates = int(at)
		}
		client := c.client(t, kgo.TransactionalID(id), kgo.DefaultProduceTopic("t"))
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, kgo.StringRecord("v")).FirstErr())
		c.Kill(writes)
		require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
		c.Kill(coordinates)
		c.Start(writes)
		awaitCommitted(t, c.Node(writes), "t", func(values map[string]int, _ int) bool { return values["v"] == 1 })
	})
}

// A duplicate WriteTxnMarkers request writes one marker. A second could end the next transaction,
// which has the same epoch under transaction version 1.
func TestDuplicateMarkerIsWrittenOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		client := c.client(t, version(1), kgo.TransactionalID("x"), kgo.DefaultProduceTopic("t"))
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), kgo.StringRecord("v")).FirstErr())
		id, epoch, err := client.ProducerID(t.Context())
		require.NoError(t, err)
		m := txn.Markers{Producer: txn.Producer{ID: id, Epoch: epoch}, CoordinatorEpoch: 1, Commit: true, Partitions: []base.TopicPartition{{Topic: "t"}}}
		for _, errs := range c.at(1).WriteMarkers(t.Context(), []txn.Markers{m, m, m}) {
			require.Equal(t, []error{nil}, errs)
		}
		topic, err := c.Node(1).Topic(t.Context(), "t")
		require.NoError(t, err)
		part, err := topic.Partition(0)
		require.NoError(t, err)
		info, err := part.Info(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 2, info.HighWatermark, "the record and its marker")
	})
}

// Group members copy each record from one topic to another and commit its offset in the same
// transaction. Each record arrives exactly once.
func TestTransactionsOfGroupOverNodes(t *testing.T) {
	t.Parallel()
	// On the real clock: franz-go's group members hold a sync.RWMutex while they wait.
	const records, workers = 200, 2
	c := newCluster(t, 3, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = leat.AtOnce }))
	for _, name := range []string{"in", "out"} {
		_, err := c.Node(1).CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var rs []*kgo.Record
	for i := range records {
		rs = append(rs, kgo.StringRecord(strconv.Itoa(i)))
	}
	require.NoError(t, c.client(t, kgo.DefaultProduceTopic("in")).ProduceSync(ctx, rs...).FirstErr())
	working, stop := context.WithCancel(ctx)
	defer stop()
	var moved atomic.Int64
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			err := c.move(working, w, func(n int) {
				if moved.Add(int64(n)) >= records {
					stop()
				}
			})
			if err != nil && working.Err() == nil {
				t.Errorf("worker %d: %v", w, err)
				stop()
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil {
		lag, err := c.Node(1).GroupLag(kafkatest.Context(t), "movers")
		t.Fatalf("timed out after %d of %d records; the group's lag: %#v, %v", moved.Load(), records, lag, err)
	}
	require.False(t, t.Failed())
	awaitCommitted(t, c.Node(1), "out", func(values map[string]int, _ int) bool { return len(values) == records })
	for v, n := range committedValues(t, c.Node(1), "out") {
		require.Equal(t, 1, n, "record %s", v)
	}
}

// move runs a group member until ctx ends. It reports the record count of each committed
// transaction to moved.
func (c *testCluster) move(ctx context.Context, worker int, moved func(n int)) error {
	s, err := kgo.NewGroupTransactSession(version(worker), kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kafkatest.AwaitPartitions(), kgo.TransactionalID(fmt.Sprint("worker-", worker)), kgo.DefaultProduceTopic("out"),
		kgo.ConsumerGroup("movers"), kgo.ConsumeTopics("in"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.MetadataMinAge(10*time.Millisecond),
		kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer s.Close()
	for {
		fetches := s.PollRecords(ctx, 20)
		if ctx.Err() != nil {
			return nil
		}
		// A new coordinator may not know the member. The client then rejoins, and the poll that
		// reports the lost session can already have records of the next one.
		for _, e := range fetches.Errors() {
			if _, session := errors.AsType[*kgo.ErrGroupSession](e.Err); !session {
				return e.Err
			}
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := s.Begin(); err != nil {
			return err
		}
		n := 0
		fetches.EachRecord(func(r *kgo.Record) {
			n++
			s.Produce(ctx, kgo.StringRecord(string(r.Value)), nil)
		})
		committed, err := s.End(context.WithoutCancel(ctx), kgo.TryCommit)
		if err != nil {
			return err
		}
		if committed {
			moved(n)
		}
	}
}
