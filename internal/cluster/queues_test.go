package cluster_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

const testLockDuration = 3 * time.Second

// fewShards makes a cluster cheap while virtual time passes.
func fewShards(n int) func(*leat.Config) {
	return func(cfg *leat.Config) {
		if cfg.Cluster == nil {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second}
		}
		replication.ConfigOf(cfg.Cluster).ShardsPerFactor, cfg.Groups.OffsetsPartitions = n, 1
	}
}

// inQueueBubble runs a test with a context that catches a hang.
func inQueueBubble(t *testing.T, fn func(ctx context.Context, t *testing.T)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		fn(ctx, t)
	})
}

// createQueue creates the topic "t" and the queue "q".
func createQueue(ctx context.Context, t *testing.T, l *leat.Log, topic leat.TopicConfig) {
	t.Helper()
	_, err := l.CreateTopic(ctx, "t", topic)
	require.NoError(t, err)
	require.NoError(t, l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.LockDuration, c.Backoff = testLockDuration, 10*time.Millisecond }))
}

// enqueue produces values to "t", each with itself as the key.
func enqueue(ctx context.Context, t *testing.T, l *leat.Log, values ...string) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	var rs []leat.Record
	for _, v := range values {
		rs = append(rs, leat.Record{Topic: "t", Key: []byte(v[:min(len(v), 10)]), Value: []byte(v)})
	}
	_, err = p.ProduceSync(ctx, rs...)
	require.NoError(t, errors.Join(err, p.Close()))
}

func numbered(from, to int) (values []string) {
	for i := from; i < to; i++ {
		values = append(values, strconv.Itoa(i))
	}
	return values
}

func newWorker(ctx context.Context, t *testing.T, l *leat.Log) *leat.Worker {
	t.Helper()
	w, err := l.NewWorker(ctx, "q", []string{"t"})
	require.NoError(t, err)
	return w
}

// takeJobs takes the jobs with the values, in any order, and returns them in the order of values.
func takeJobs(ctx context.Context, t *testing.T, w *leat.Worker, values ...string) []*leat.Job {
	t.Helper()
	jobs := make([]*leat.Job, len(values))
	for left := len(values); left > 0; {
		more, err := w.Take(ctx, left)
		require.NoError(t, err)
		for _, j := range more {
			i := slices.Index(values, string(j.Value))
			require.True(t, i >= 0 && jobs[i] == nil, "unexpected job %.20q", j.Value)
			jobs[i], left = j, left-1
		}
	}
	return jobs
}

func queueCounts(ctx context.Context, t *testing.T, l *leat.Log) leat.QueueCounts {
	t.Helper()
	info, err := l.DescribeQueue(ctx, "q")
	require.NoError(t, err)
	info.Oldest = time.Time{}
	return info.QueueCounts
}

// Every node, also one without a replica, works on every partition, and is woken by its leader.
func TestQueueOverNodes(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(2)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{Partitions: 2, ReplicationFactor: 1})
		for id := 1; id <= 3; id++ {
			l, values := c.Node(id), numbered(10*id, 10*id+10)
			w := newWorker(ctx, t, l)
			start := time.Now()
			var producing sync.WaitGroup
			producing.Go(func() {
				time.Sleep(100 * time.Millisecond)
				enqueue(ctx, t, l, values...)
			})
			jobs := takeJobs(ctx, t, w, values...)
			require.Less(t, time.Since(start), 5*time.Second, "node %d had to poll", id)
			producing.Wait()
			require.Equal(t, leat.QueueCounts{InFlight: 10}, queueCounts(ctx, t, l))
			require.NoError(t, w.Finish(ctx, nil, jobs...))
			require.NoError(t, w.Close())

			d, err := l.DescribeGroup(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, leat.GroupEmpty, d.State)
			queues, err := l.Queues(ctx)
			require.NoError(t, err)
			require.Equal(t, []string{"q"}, queues)
		}
		w := newWorker(ctx, t, c.Node(3))
		require.ErrorIs(t, c.Node(2).DeleteQueue(ctx, "q"), leat.ErrGroupNotEmpty)
		require.NoError(t, w.Close())
		require.NoError(t, c.Node(2).DeleteQueue(ctx, "q"))
	})
}

// Records, their copies and acknowledgements may exceed a frame between nodes.
func TestQueueWithLargeRequests(t *testing.T) {
	testenv.SoakOnly(t, "copies hundreds of megabytes")
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{MaxMessageBytes: 15 << 20})
		require.NoError(t, c.Node(1).AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.MaxLocks = 10_000 }))
		l := c.Node(c.Leader("t", 0)%3 + 1)
		w := newWorker(ctx, t, l)
		for _, values := range [][]string{{strings.Repeat("a", 10<<20), strings.Repeat("b", 10<<20)}, numbered(0, 9000)} {
			enqueue(ctx, t, l, values...)
			require.NoError(t, w.Finish(ctx, errors.New(strings.Repeat("\x00", 1000)), takeJobs(ctx, t, w, values...)...))
			require.NoError(t, w.Finish(ctx, nil, takeJobs(ctx, t, w, values...)...))
		}
		require.Zero(t, queueCounts(ctx, t, l))
		awaitEqual(t, c)
	})
}

// A leader without a quorum confirms nothing. Its successor keeps the locks of the other workers, and
// what the old leader has proposed changes nothing.
func TestQueueOfIsolatedLeader(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{})
		enqueue(ctx, t, c.Node(1), "finished", "unconfirmed", "kept", "unread")
		old := c.Leader("t", 0)
		l := c.Node(old%3 + 1)
		cutOff, w := newWorker(ctx, t, c.Node(old)), newWorker(ctx, t, l)
		jobs := takeJobs(ctx, t, cutOff, "finished", "unconfirmed")
		require.NoError(t, cutOff.Finish(ctx, nil, jobs[0]))
		kept := takeJobs(ctx, t, w, "kept")

		c.Isolate(old)
		require.Error(t, cutOff.Finish(ctx, leat.Reject(nil), jobs[1]))
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := c.Node(old).DescribeQueue(short, "q")
		require.Error(t, err)
		require.NoError(t, w.Finish(ctx, nil, kept...))
		jobs = takeJobs(ctx, t, w, "unconfirmed", "unread")
		require.Equal(t, []int{2, 1}, []int{jobs[0].Attempt, jobs[1].Attempt})

		c.Rejoin(old)
		require.Equal(t, leat.QueueCounts{InFlight: 2}, queueCounts(ctx, t, c.Node(old)))
		require.NoError(t, w.Finish(ctx, nil, jobs...))
		enqueue(ctx, t, l, "last")
		require.NoError(t, cutOff.Finish(ctx, nil, takeJobs(ctx, t, cutOff, "last")...))
		require.Zero(t, queueCounts(ctx, t, l))
		awaitEqual(t, c)
	})
}

// While nodes crash, each job's effect is stored once, and so is each dead letter and each redrive.
func TestQueueEffectsHappenOnceAcrossCrashes(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		crashes := testenv.Size(1, 9)
		n := 20 * (crashes + 1)
		c := newCluster(t, 3, leattest.WithConfig(fewShards(2)), replicationtest.WithSeed(testenv.Seed()))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{Partitions: 2})
		_, err := c.Node(1).CreateTopic(ctx, "out", leat.TopicConfig{})
		require.NoError(t, err)
		enqueue(ctx, t, c.Node(1), numbered(0, n)...)
		c.SlowAll(loadLink)

		working, stop := context.WithCancel(ctx)
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		var runs, allowed atomic.Int64 // the jobs wait for each crash, so that all happen under load
		var redriven atomic.Bool
		work := func(id int) {
			l := c.Node(id)
			workers.Go(func() {
				err := l.Work(working, "q", []string{"t"}, func(ctx context.Context, j *leat.Job) error {
					for run := runs.Add(1); run > allowed.Load() && ctx.Err() == nil; {
						time.Sleep(50 * time.Millisecond)
					}
					if strings.HasSuffix(string(j.Value), "7") && !redriven.Load() {
						return leat.Reject(nil)
					}
					return l.Update(ctx, func(tx *leat.Tx) error {
						return errors.Join(tx.Ack(j), tx.Produce(leat.Record{Topic: "out", Value: j.Value}))
					})
				}, leat.WithWorkers(2), leat.WithShutdownTimeout(0))
				if !errors.Is(err, context.Canceled) && !c.Killed(l) {
					t.Errorf("node %d: %v", id, err)
				}
			})
		}
		for id := 1; id <= 3; id++ {
			work(id)
		}
		for i := range crashes {
			goal := allowed.Add(20)
			require.Eventually(t, func() bool { return runs.Load() >= goal-5 }, time.Minute, 7*time.Millisecond)
			id := c.Leader("t", int32(i%2))
			c.Kill(id)
			time.Sleep(time.Duration(i%3) * 2 * time.Second)
			c.Start(id)
			work(id)
		}
		allowed.Store(1 << 30)

		drained := func() bool {
			time.Sleep(200 * time.Millisecond)
			return queueCounts(ctx, t, c.Node(1)) == leat.QueueCounts{}
		}
		for !drained() {
		}
		// A transaction of a crashed node hides later dead letters until it times out.
		awaitCommitted(t, c.Node(1), "dlq.q", func(values map[string]int, _ int) bool { return len(values) == n/10 })
		redriven.Store(true)
		var sent atomic.Int64
		for _, err := range onAll(c.Cluster, func(_ int, l *leat.Log) error {
			n, err := l.Redrive(ctx, "q")
			sent.Add(int64(n))
			return err
		}) {
			require.NoError(t, err)
		}
		require.EqualValues(t, n/10, sent.Load())
		for !drained() {
		}
		for topic, want := range map[string]int{"out": n, "dlq.q": n / 10} {
			awaitCommitted(t, c.Node(1), topic, func(values map[string]int, _ int) bool { return len(values) == want })
			for value, times := range committedValues(t, c.Node(1), topic) {
				require.Equal(t, 1, times, "%s in %s", value, topic)
			}
		}
		stop()
		workers.Wait()
		awaitEqual(t, c)
	})
}

// A failed transaction leaves its job with the worker, and so does a hold that arrives after the marker.
func TestQueueHoldEndsWithItsTransaction(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)), lowestVersion)
		l := c.Node(1)
		createQueue(ctx, t, l, leat.TopicConfig{})
		enqueue(ctx, t, l, "a", "b", "c")
		w := newWorker(ctx, t, l)
		jobs := takeJobs(ctx, t, w, "a", "b")
		table := c.createTable(t, "rows", 1)[1]
		tries := 0
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			_, _, err := tx.Get(table, []byte("k"))
			if tries++; tries == 1 { // the conflict aborts the transaction
				err = errors.Join(err, l.Update(ctx, func(tx *leat.Tx) error { return tx.Put(table, []byte("k"), []byte("other")) }))
			}
			return errors.Join(err, tx.Ack(jobs[0]), tx.Put(table, []byte("k"), []byte("v")))
		}))
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(jobs[1]) }))
		require.Equal(t, 2, tries)
		require.Zero(t, queueCounts(ctx, t, l).InFlight)

		leader, err := c.at(1).Share(c.partition(1, "t", 0), "q")
		require.NoError(t, err)
		member := queue.Member{ID: "m"}
		res, err := leader.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: member, MaxRecords: 1}})
		require.NoError(t, err)
		require.Len(t, res.Deliveries, 1)
		acks := []queue.Ack{{First: 2, Last: 2, Type: queue.Accept}}
		ended, err := c.partition(1, "t", 0).LastBatch()
		require.NoError(t, err)
		_, err = leader.Hold(ctx, member, queue.Owner{ProducerID: ended.ProducerID, Epoch: ended.ProducerEpoch - 1}, acks)
		require.ErrorIs(t, err, storetype.ErrInvalidProducerEpoch)
		res, err = leader.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: member}, Acks: acks})
		require.NoError(t, err)
		require.Nil(t, res.AckErrs)
	})
}

// A standalone queue grows into a cluster. The new replicas, which are built from snapshots, continue
// it after a restart of all nodes without the first one.
func TestQueueSurvivesGrowth(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newDiskCluster(t, 0, fewShards(1))
		cfg := c.config(1)
		cfg.Cluster = nil
		l, err := leat.Open(ctx, cfg)
		require.NoError(t, err)
		createQueue(ctx, t, l, leat.TopicConfig{})
		enqueue(ctx, t, l, "finished", "retried", "delayed", "unread")
		w := newWorker(ctx, t, l)
		jobs := takeJobs(ctx, t, w, "finished", "retried", "delayed")
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(jobs[0]) }))
		require.NoError(t, w.Finish(ctx, errors.New("failed"), jobs[1]))
		require.NoError(t, w.Finish(ctx, leat.Snooze(time.Hour), jobs[2]))
		require.NoError(t, l.Close())

		c.seeds = map[uint64]string{1: "node1:7001", 2: "node2:7001", 3: "node3:7001"}
		require.NoError(t, c.start(1, 2, 3))
		awaitFactor(t, ctx, c.logs[1], 3)
		c.stop(1, 2, 3)
		require.NoError(t, c.start(2, 3))
		require.Equal(t, leat.QueueCounts{Ready: 2, Delayed: 1}, queueCounts(ctx, t, c.logs[3]), "before any call raises the metadata version")
		w = newWorker(ctx, t, c.logs[2])
		jobs = takeJobs(ctx, t, w, "retried", "unread")
		require.Equal(t, []any{2, "failed"}, []any{jobs[0].Attempt, jobs[0].LastError})
		require.NoError(t, errors.Join(w.Finish(ctx, nil, jobs...), w.Close()))
		require.Equal(t, leat.QueueCounts{Delayed: 1}, queueCounts(ctx, t, c.logs[3]))
	})
}

// A replica that the Raft log no longer reaches loses the jobs that were finished meanwhile.
func TestQueueOnLaggingReplica(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(fewShards(1)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{})
		leader := c.Leader("t", 0)
		l, lagging := c.Node(leader), leader%3+1
		enqueue(ctx, t, l, numbered(0, 90)...)
		w := newWorker(ctx, t, l)
		jobs := takeJobs(ctx, t, w, numbered(0, 90)...)
		awaitEqual(t, c)
		c.Kill(lagging)
		require.NoError(t, w.Finish(ctx, leat.Snooze(time.Hour), jobs[0]))
		for _, j := range jobs[1:] {
			require.NoError(t, w.Finish(ctx, nil, j))
		}
		for id := 1; id <= 3; id++ {
			if id != lagging {
				require.NoError(t, c.partition(id, "t", 0).ReleaseLog(ctx))
			}
		}
		c.Start(lagging)
		awaitEqual(t, c)
		require.Positive(t, c.Node(lagging).Metrics().Cluster.SnapshotBytesReceived)

		p := c.partition(c.Leader("t", 0), "t", 0)
		c.partition(lagging, "t", 0).StopReconciling()
		require.NoError(t, p.TransferLeadership(ctx, base.NodeID(lagging)))
		enqueue(ctx, t, l, "new")
		takeJobs(ctx, t, w, "new")
		require.Equal(t, leat.QueueCounts{InFlight: 1, Delayed: 1}, queueCounts(ctx, t, l))
	})
}

// The last node continues a queue after the others are lost.
func TestQueueSurvivesQuorumLoss(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newDiskCluster(t, 3, fewShards(1))
		createQueue(ctx, t, c.logs[2], leat.TopicConfig{})
		enqueue(ctx, t, c.logs[2], "finished", "delayed", "returned")
		w := newWorker(ctx, t, c.logs[2])
		jobs := takeJobs(ctx, t, w, "finished", "delayed", "returned")
		require.NoError(t, errors.Join(w.Finish(ctx, nil, jobs[0]), w.Finish(ctx, leat.Snooze(time.Hour), jobs[1]), w.Close()))
		c.fill(2, "last", 1, 1)
		c.stop(1, 2, 3)
		_, err := c.recover(1, []uint64{2, 3}, true)
		require.NoError(t, err)
		require.NoError(t, c.start(1))

		require.Equal(t, leat.QueueCounts{Ready: 1, Delayed: 1}, queueCounts(ctx, t, c.logs[1]))
		takeJobs(ctx, t, newWorker(ctx, t, c.logs[1]), "returned")
	})
}

// A surviving replica may predate a queue that the coordinator knows.
func TestWorkerRecreatesLostSharePartition(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)))
		createQueue(ctx, t, c.Node(1), leat.TopicConfig{}) // creates no state
		enqueue(ctx, t, c.Node(1), "a")
		leader, err := c.at(1).Share(c.partition(1, "t", 0), "q")
		require.NoError(t, err)
		acquire := func(embedded bool) (sharetype.Result, error) {
			return leader.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: queue.Member{ID: "m", Embedded: embedded}, MaxRecords: 1}})
		}
		_, err = acquire(false)
		require.ErrorIs(t, err, sharetype.ErrNoState)
		res, err := acquire(true)
		require.NoError(t, err)
		require.Len(t, res.Deliveries, 1)
		require.NoError(t, leader.Alter(ctx, sharetype.Change{Kind: sharetype.Delete, Epoch: 1}))
		_, err = acquire(true)
		require.ErrorIs(t, err, sharetype.ErrNoState)
	})
}
