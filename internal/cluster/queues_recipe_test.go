package cluster_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestQueueRecipesMatchDocs(t *testing.T) {
	docs, err := os.ReadFile("../../docs/how-to/queues.md")
	require.NoError(t, err)
	source, err := os.ReadFile("queues_recipe_source_test.go")
	require.NoError(t, err)
	_, recipes, _ := strings.Cut(string(docs), "\n## Recipes\n")
	recipes, _, _ = strings.Cut(recipes, "\n## ")
	var shown []string
	for _, block := range strings.Split(recipes, "```go\n")[1:] {
		code, _, _ := strings.Cut(block, "```")
		shown = append(shown, code)
	}
	_, tested, _ := strings.Cut(string(source), "\nfunc ")
	require.Equal(t, strings.Join(shown, "\n"), "func "+tested)
}

// createReports creates the topic and the queue of the recipe for unique jobs.
func createReports(ctx context.Context, t *testing.T, l *leat.Log) {
	t.Helper()
	_, err := l.CreateTopic(ctx, "reports", leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, l.AlterQueue(ctx, "reporter", func(c *leat.QueueConfig) { c.LockDuration, c.Backoff = testLockDuration, 10*time.Millisecond }))
}

// While a node crashes and another is isolated, a schedule produces each tick once, and each unique job runs at its time only.
func TestQueueRecipesUnderFaults(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		const period = 2 * time.Second
		c := newCluster(t, 3, leattest.WithConfig(fewShards(2)), replicationtest.WithSeed(testenv.Seed()))
		c.createTable(t, "pending", 2)
		createReports(ctx, t, c.Node(1))
		_, err := c.Node(1).CreateTopic(ctx, "cron", leat.TopicConfig{})
		require.NoError(t, err)
		table := func(id int, name string) *leat.Table {
			table, err := c.Node(id).Table(ctx, name)
			require.NoError(t, err)
			return table
		}
		reschedule := func(ctx context.Context, l *leat.Log, pending *leat.Table, key string, at time.Time) error {
			err := l.Update(ctx, func(tx *leat.Tx) error { return tx.Delete(pending, []byte(key)) })
			return errors.Join(err, enqueueUnique(ctx, l, pending, []byte(key), at))
		}

		start := time.Now()
		early, late := start.Add(time.Second), start.Add(10*time.Second)
		l, pending := c.Node(1), table(1, "pending")
		for _, key := range []string{"twice", "twice", "canceled", "postponed", "reschedules itself"} {
			require.NoError(t, enqueueUnique(ctx, l, pending, []byte(key), early))
		}
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Delete(pending, []byte("canceled")) }))
		require.NoError(t, reschedule(ctx, l, pending, "postponed", late))

		running, stop := context.WithCancel(ctx)
		var processes sync.WaitGroup
		defer processes.Wait()
		defer stop()
		var mu sync.Mutex
		runsEarly, runsLate := make(map[string]int), make(map[string]bool) // a fault may repeat a late run
		serve := func(id int) {
			l, pending := c.Node(id), table(id, "pending")
			check := func(err error) {
				if err != nil && !errors.Is(err, context.Canceled) && !c.Killed(l) {
					t.Errorf("node %d: %v", id, err)
				}
			}
			processes.Go(func() {
				check(l.SetSchedule(running, leat.Schedule{Name: "s", Every: period, CatchUp: true, Topic: "cron"}))
			})
			processes.Go(func() {
				check(workUnique(running, l, pending, func(ctx context.Context, key []byte) error {
					isLate := !time.Now().Before(late)
					mu.Lock()
					if isLate {
						runsLate[string(key)] = true
					} else {
						runsEarly[string(key)]++
					}
					mu.Unlock()
					if string(key) == "reschedules itself" && !isLate {
						return reschedule(ctx, l, pending, string(key), late)
					}
					return nil
				}))
			})
		}
		for id := 1; id <= 3; id++ {
			serve(id)
		}
		time.Sleep(time.Until(start.Add(2 * period))) // the nodes are in the middle of a tick
		id := c.Leader("reports", 0)
		c.Kill(id)
		time.Sleep(period)
		c.Start(id)
		serve(id)
		time.Sleep(time.Until(late))
		c.Isolate(c.Leader("__leat_schedules", 0))
		time.Sleep(2 * period)
		c.Heal()

		ticks := func() (all []time.Time) {
			consumer, err := c.Node(1).NewConsumer(leat.Assign("cron"), leat.StartAt(leat.Earliest))
			require.NoError(t, err)
			defer consumer.Close()
			for r, err := range consumer.RecordsToEnd(ctx) {
				require.NoError(t, err)
				all = append(all, r.Tick())
			}
			return all
		}
		// An interrupted transaction keeps its rows until it times out.
		settled := func() bool {
			time.Sleep(period)
			info, err := c.Node(1).DescribeQueue(ctx, "reporter")
			require.NoError(t, err)
			all := ticks()
			return info.QueueCounts == leat.QueueCounts{} && time.Since(all[len(all)-1]) < 2*period
		}
		for !settled() {
		}
		stop()
		processes.Wait()
		require.Equal(t, map[string]int{"twice": 1, "reschedules itself": 1}, runsEarly)
		require.Equal(t, map[string]bool{"postponed": true, "reschedules itself": true}, runsLate)
		all := ticks()
		require.WithinDuration(t, start, all[0], 2*period)
		for i, tick := range all {
			require.Equal(t, time.Duration(i)*period, tick.Sub(all[0]))
		}
		for key := range runsLate {
			_, ok, err := table(1, "pending").Get(ctx, []byte(key))
			require.NoError(t, err)
			require.False(t, ok, "the row of %q", key)
		}
	})
}

// A job whose row still waits for its commit marker is not taken for a canceled one.
func TestUniqueJobArrivesBeforeItsRow(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		c := newCluster(t, 1, leattest.WithConfig(fewShards(1)))
		l, pending, key := c.Node(1), c.createTable(t, "pending", 1)[1], []byte("a")
		createReports(ctx, t, l)
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "reports", Key: []byte("canceled")}) }))
		client := c.client(t, version(1), kgo.TransactionalID("x"))
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "pending", Key: key, Value: key}, &kgo.Record{Topic: "reports", Key: key, Value: key}).FirstErr())
		id, epoch, err := client.ProducerID(ctx)
		require.NoError(t, err)
		require.NoError(t, c.at(1).WriteMarkers(ctx, []txn.Markers{{Producer: txn.Producer{ID: id, Epoch: epoch}, Commit: true,
			Partitions: []base.TopicPartition{{Topic: "reports"}}}})[0][0])

		working, stop := context.WithCancel(ctx)
		defer stop()
		ran, done := make(chan string, 2), make(chan error, 1)
		go func() {
			done <- workUnique(working, l, pending, func(_ context.Context, key []byte) error { ran <- string(key); return nil })
		}()
		time.Sleep(time.Second)
		_, visible, err := pending.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, visible)
		info, err := l.DescribeQueue(ctx, "reporter")
		require.NoError(t, err)
		require.EqualValues(t, 1, info.InFlight, "the job waits for its row")

		require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
		time.Sleep(time.Second)
		stop()
		require.ErrorIs(t, <-done, context.Canceled)
		require.Len(t, ran, 1)
		require.Equal(t, "a", <-ran)
		_, visible, err = pending.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, visible, "the key can be enqueued again")
	})
}

// The dead letter of a unique job outlasts the default retention. A redrive then frees the key.
func TestUniqueJobKeepsItsDeadLetter(t *testing.T) {
	inQueueBubble(t, func(ctx context.Context, t *testing.T) {
		const retention = 10 * time.Second
		c := newCluster(t, 1, leattest.WithConfig(func(cfg *leat.Config) {
			fewShards(1)(cfg)
			cfg.TopicDefaults.Retention, cfg.RetentionCheckInterval = retention, time.Second
		}))
		l, pending, key := c.Node(1), c.createTable(t, "pending", 1)[1], []byte("a")
		createReports(ctx, t, l)
		require.NoError(t, l.AlterQueue(ctx, "reporter", func(c *leat.QueueConfig) { c.MaxAttempts = 1 }))
		work := func(result error) {
			working, stop := context.WithTimeout(ctx, 2*time.Second)
			defer stop()
			require.ErrorIs(t, workUnique(working, l, pending, func(context.Context, []byte) error { return result }), context.DeadlineExceeded)
		}
		require.NoError(t, enqueueUnique(ctx, l, pending, key, time.Now()))
		work(errors.New("failed"))

		time.Sleep(6 * retention)
		_, err := l.Redrive(ctx, "reporter")
		require.NoError(t, err)
		work(nil)
		_, blocked, err := pending.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, blocked)
	})
}
