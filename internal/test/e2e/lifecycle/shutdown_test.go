package lifecycle

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/queuetest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

var shutdownRuns = flag.Int("leat.shutdown-seeds", 1, "how many seeds the shutdown tests run")

func shutdownSeeds() []uint64 {
	var seeds []uint64
	for i := range uint64(*shutdownRuns) {
		seeds = append(seeds, testenv.Seed()+i)
	}
	return seeds
}

// shutdownHang is how long a call may take to return after it was interrupted. It is below the
// timeouts after which calls on a node without a quorum fail anyway.
const shutdownHang = 55 * time.Second

// An interruption happens to all calls at once, while a function of Update or Process is half done.
type interruption int

const (
	byClose interruption = iota
	byCancel
	byRebalance // a member joins and leaves the groups; Close follows
	interruptions
)

func (i interruption) String() string { return [...]string{"close", "cancel", "rebalance"}[i] }

// TestShutdownStandalone interrupts every blocking call at seeded points, and checks after
// reopening that each transaction is complete or absent.
func TestShutdownStandalone(t *testing.T) {
	t.Parallel()
	for _, seed := range shutdownSeeds() {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				open := func() *leat.Log {
					return leattest.New(t, leattest.WithDir(dir), leattest.WithoutLeakCheck(), shutdownConfig)
				}
				l := open()
				b := newShutdownBank(t, l, seed)
				for round := range testenv.Size(6, 12) {
					b.run(l, interruption(round)%interruptions, nil)
					require.NoError(t, l.Close())
					l = open()
					b.verify(l)
				}
				b.finish(l)
			})
		})
	}
}

// TestShutdownClustered is TestShutdownStandalone on a node of a cluster, which has a quorum or has just lost it.
func TestShutdownClustered(t *testing.T) {
	t.Parallel()
	cases := []struct {
		isolated bool
		rounds   []interruption
	}{
		{false, []interruption{byClose, byCancel, byRebalance}},
		{true, []interruption{byClose}},
		{true, []interruption{byCancel}},
	}
	for _, seed := range shutdownSeeds() {
		for _, tc := range cases {
			t.Run(fmt.Sprintf("seed=%d/isolated=%v/%v", seed, tc.isolated, tc.rounds[0]), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithSeed(seed), shutdownConfig)
					b := newShutdownBank(t, c.Node(1), seed)
					var isolate func()
					if tc.isolated {
						isolate = func() { c.Isolate(1) }
					}
					for _, how := range tc.rounds {
						b.run(c.Node(1), how, isolate)
						c.Kill(1)
						c.Heal()
						c.Start(1)
					}
					b.finish(c.Node(1))
				})
			})
		}
	}
}

var shutdownConfig = leattest.WithConfig(func(c *leat.Config) {
	c.Logger = nil
	c.Groups.SessionTimeout, c.Groups.HeartbeatInterval = 6*time.Second, 500*time.Millisecond
})

// shutdownBank moves money in three ways, each of which also writes the transfer to "journal": by Update, by a
// Process that reads the table "accounts", and by a Process that only writes, to "debits" and "credits". A queue
// runs beside it.
type shutdownBank struct {
	t      *testing.T
	rand   *rand.Rand
	orders int // records in "orders"
	queue  *queuetest.Workload

	updates  atomic.Int64
	outcomes sync.Map // for updates with a known outcome: ID to whether it committed
}

const shutdownAccounts = 16

func newShutdownBank(t *testing.T, l *leat.Log, seed uint64) *shutdownBank {
	for _, name := range []string{"orders", "journal", "debits", "credits", "idle", "scratch"} {
		_, err := l.CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 2})
		require.NoError(t, err)
	}
	_, err := l.CreateTopic(t.Context(), "accounts", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	queue := queuetest.New(seed, func(*leat.Log) bool { return false }) // a node is killed only after Close
	require.NoError(t, queue.Create(t.Context(), l))
	return &shutdownBank{t: t, rand: rand.New(rand.NewPCG(seed, 25)), queue: queue}
}

// accountsOf returns the two accounts of a transfer.
func accountsOf(n int) (from, to string) {
	return strconv.Itoa(n % shutdownAccounts), strconv.Itoa((n + 1 + n/shutdownAccounts%3) % shutdownAccounts)
}

// moveMoney moves 1 between two accounts. A careless function ignores the errors of its Tx.
func moveMoney(tx *leat.Tx, accounts *leat.Table, kind string, n int, point func()) error {
	from, to := accountsOf(n)
	var errs []error
	for _, leg := range []struct {
		account, topic string
		amount         int
	}{{from, "debits", -1}, {to, "credits", 1}} {
		if kind == "blind" {
			errs = append(errs, tx.Produce(leat.Record{Topic: leg.topic, Value: []byte(strconv.Itoa(n))}))
		} else {
			v, _, err := tx.Get(accounts, []byte(leg.account))
			if err != nil {
				return err
			}
			balance, _ := strconv.Atoi(string(v)) // a missing row is 0
			errs = append(errs, tx.Put(accounts, []byte(leg.account), []byte(strconv.Itoa(balance+leg.amount))))
		}
		point()
	}
	errs = append(errs, tx.Produce(leat.Record{Topic: "journal", Key: []byte(kind), Value: []byte(strconv.Itoa(n))}))
	if careless := n%2 == 0; careless {
		return nil
	}
	return errors.Join(errs...)
}

func (b *shutdownBank) process(ctx context.Context, l *leat.Log, kind string, point func()) error {
	accounts, err := l.Table(ctx, "accounts")
	if err != nil {
		return err
	}
	return l.Process(ctx, kind, []string{"orders"}, func(tx *leat.Tx, r leat.Record) error {
		n, err := strconv.Atoi(string(r.Value))
		if err != nil {
			return err
		}
		return moveMoney(tx, accounts, kind, n, point)
	})
}

// calls returns every blocking call of the API, by name. Each is repeated until it is interrupted.
func (b *shutdownBank) calls(l *leat.Log, point func()) map[string]func(context.Context) error {
	t := b.t
	accounts, err := l.Table(t.Context(), "accounts")
	require.NoError(t, err)
	scratch, err := l.Topic(t.Context(), "scratch")
	require.NoError(t, err)
	part, err := scratch.Partition(0)
	require.NoError(t, err)
	producer, err := l.NewProducer()
	require.NoError(t, err)
	consumer := func(topic string) *leat.Consumer {
		c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		return c
	}
	idle, reader, seeker := consumer("idle"), consumer("scratch"), consumer("scratch")
	member, err := l.JoinGroup(t.Context(), "readers", []string{"scratch"})
	require.NoError(t, err)
	backups := t.TempDir()
	var names atomic.Int64
	name := func() string { return fmt.Sprint("n", b.orders, "-", names.Add(1)) }
	return map[string]func(context.Context) error{
		"Process rows":  func(ctx context.Context) error { return b.process(ctx, l, "rows", point) },
		"Process blind": func(ctx context.Context) error { return b.process(ctx, l, "blind", point) },
		"Update": func(ctx context.Context) error {
			n := int(b.updates.Add(1))
			err := l.Update(ctx, func(tx *leat.Tx) error { return moveMoney(tx, accounts, "update", n, point) })
			if !errors.Is(err, leat.ErrOutcomeUnknown) {
				b.outcomes.Store(n, err == nil)
			}
			return err
		},
		"Changes": func(ctx context.Context) error {
			return drainRecords(fixture.ChangedRows(ctx, accounts, leat.KeyRange{}))
		},
		"Scan":         func(ctx context.Context) error { return drainRecords(accounts.Scan(ctx, leat.KeyRange{})) },
		"Get":          func(ctx context.Context) error { _, _, err := accounts.Get(ctx, []byte("0")); return err },
		"Poll":         func(ctx context.Context) error { return fixture.OnlyError(idle.Poll(ctx, 1)) },
		"RecordsToEnd": func(ctx context.Context) error { return drainRecords(reader.RecordsToEnd(ctx)) },
		"SeekToTime":   func(ctx context.Context) error { return seeker.SeekToTime(ctx, time.Now()) },
		"group Poll": func(ctx context.Context) error {
			rs, err := member.Poll(ctx, 10)
			member.Mark(rs...)
			return err
		},
		"group Commit":    member.Commit,
		"group Committed": func(ctx context.Context) error { return fixture.OnlyError(member.Committed(ctx)) },
		"JoinGroup": func(ctx context.Context) error {
			g, err := l.JoinGroup(ctx, "visitors", []string{"idle"})
			if err != nil {
				return err
			}
			return g.Close()
		},
		"ProduceSync": func(ctx context.Context) error {
			return fixture.OnlyError(producer.ProduceSync(ctx, leat.Record{Topic: "scratch"}))
		},
		"Flush":      producer.Flush,
		"Checkpoint": func(ctx context.Context) error { return l.Checkpoint(ctx, backups+"/"+name()) },
		"ServeKafka": func(ctx context.Context) error {
			ln, err := faultnet.New(1).Node("broker").Listen("broker:9092")
			if err != nil {
				return err
			}
			defer ln.Close()
			return l.ServeKafka(ctx, ln, leat.WithKafkaInsecure())
		},
		"CreateTopic, AddPartitions, DeleteTopic": func(ctx context.Context) error {
			topic := name()
			return errors.Join(fixture.OnlyError(l.CreateTopic(ctx, topic, leat.TopicConfig{})), l.AddPartitions(ctx, topic, 2), l.DeleteTopic(ctx, topic))
		},
		"AlterTopic": func(ctx context.Context) error {
			return l.AlterTopic(ctx, "scratch", func(c *leat.TopicConfig) { c.Retention = time.Duration(100+names.Add(1)) * time.Hour })
		},
		"Topics":         func(ctx context.Context) error { return fixture.OnlyError(l.Topics(ctx)) },
		"PartitionInfos": func(ctx context.Context) error { return fixture.OnlyError(scratch.PartitionInfos(ctx)) },
		"OffsetForTime":  func(ctx context.Context) error { _, _, err := part.OffsetForTime(ctx, time.Now()); return err },
		"DeleteRecords":  func(ctx context.Context) error { return part.DeleteRecords(ctx, 0) },
		"ApplyRetention": func(ctx context.Context) error { return fixture.OnlyError(scratch.ApplyRetention(ctx)) },
		"Compact":        func(ctx context.Context) error { return fixture.OnlyError(accounts.Topic().Compact(ctx)) },
		"ClusterInfo":    func(ctx context.Context) error { return fixture.OnlyError(l.ClusterInfo(ctx)) },
		"UndrainNode":    func(ctx context.Context) error { return l.UndrainNode(ctx, 1) },
		"Groups":         func(ctx context.Context) error { return fixture.OnlyError(l.Groups(ctx)) },
		"DescribeGroup":  func(ctx context.Context) error { return fixture.OnlyError(l.DescribeGroup(ctx, "readers")) },
		"GroupLag":       func(ctx context.Context) error { return fixture.OnlyError(l.GroupLag(ctx, "readers")) },
		"GroupOffsets":   func(ctx context.Context) error { return fixture.OnlyError(l.GroupOffsets(ctx, "readers")) },
		"ResetGroupOffsets, DeleteGroup": func(ctx context.Context) error {
			return errors.Join(fixture.OnlyError(l.ResetGroupOffsets(ctx, "stopped", leat.Latest, "scratch")), l.DeleteGroup(ctx, "stopped"))
		},
		"Work":          func(ctx context.Context) error { return b.queue.Work(ctx, l, point) },
		"Take, Finish":  func(ctx context.Context) error { return b.queue.Take(ctx, l, point) },
		"Queues":        func(ctx context.Context) error { return fixture.OnlyError(l.Queues(ctx)) },
		"DescribeQueue": func(ctx context.Context) error { return fixture.OnlyError(l.DescribeQueue(ctx, queuetest.Group)) },
		"AlterQueue, Redrive, DeleteQueue": func(ctx context.Context) error {
			err := l.AlterQueue(ctx, "unused", func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq." + queuetest.Group })
			return errors.Join(err, fixture.OnlyError(l.Redrive(ctx, "unused")), l.DeleteQueue(ctx, "unused"))
		},
	}
}

func drainRecords(records iter.Seq2[leat.Record, error]) error {
	for _, err := range records {
		if err != nil {
			return err
		}
	}
	return nil
}

// run starts all calls, interrupts them at a seeded point, and returns when they and Close have
// returned. isolate, if not nil, first cuts the node off from its quorum.
func (b *shutdownBank) run(l *leat.Log, how interruption, isolate func()) {
	t := b.t
	orders := make([]leat.Record, 40)
	for i := range orders {
		id := []byte(strconv.Itoa(b.orders + i))
		orders[i] = leat.Record{Topic: "orders", Key: id, Value: id}
	}
	p, err := l.NewProducer()
	require.NoError(t, err)
	require.NoError(t, fixture.OnlyError(p.ProduceSync(t.Context(), orders...)))
	b.orders += len(orders)
	require.NoError(t, b.queue.Produce(t.Context(), l, 20))

	// From the chosen point on, functions pause half done until the interruption has had a moment to act.
	var left atomic.Int64
	left.Store(1 + b.rand.Int64N(60))
	reached, resume := make(chan struct{}), make(chan struct{})
	point := func() {
		n := left.Add(-1)
		if n == 0 {
			close(reached)
		}
		if n <= 0 {
			<-resume
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var closed atomic.Bool
	var running sync.Map
	var all sync.WaitGroup
	start := func(name string, f func()) {
		running.Store(name, nil)
		all.Go(func() { f(); running.Delete(name) })
	}
	for name, call := range b.calls(l, point) {
		start(name, func() {
			for pause := time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
				stopped := closed.Load() || ctx.Err() != nil
				err := call(ctx)
				if ctx.Err() == nil && !errors.Is(err, leat.ErrClosed) {
					assert.NotErrorIs(t, err, context.Canceled, "%s, whose context has not ended", name)
				}
				if stopped || errors.Is(err, leat.ErrClosed) {
					return
				}
				time.Sleep(pause)
			}
		})
	}
	wait := func(what string) {
		done := make(chan struct{})
		go func() { all.Wait(); close(done) }()
		select {
		case <-done:
		case <-time.After(shutdownHang):
			var names []any
			running.Range(func(name, _ any) bool { names = append(names, name); return true })
			t.Errorf("after %s these calls have not returned: %q", what, names)
			cancel()
			<-done
		}
	}
	closeLog := func() {
		if err := l.Close(); isolate == nil {
			assert.NoError(t, err)
		}
		closed.Store(true)
	}

	select {
	case <-reached:
	case <-time.After(shutdownHang):
		t.Error("the functions do not reach the chosen point")
	}
	moment := time.Duration(1+b.rand.IntN(30)) * time.Millisecond
	if isolate != nil {
		isolate()
		moment = 0
	}
	time.AfterFunc(moment, func() { close(resume) })
	if isolate != nil {
		time.Sleep(time.Second) // let each call block
	}
	switch how {
	case byCancel:
		cancel()
		wait("cancellation")
	case byRebalance:
		for _, group := range []string{"rows", "blind"} {
			g, err := l.JoinGroup(ctx, group, []string{"orders"})
			if assert.NoError(t, err) {
				time.Sleep(moment)
				assert.NoError(t, g.Close())
			}
		}
	}
	start("Close", closeLog)
	wait("Close")
}

// readValues returns the values of a topic's committed records, by key.
func (b *shutdownBank) readValues(l *leat.Log, topic string) map[string][]int {
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	require.NoError(b.t, err)
	defer c.Close()
	values := make(map[string][]int)
	for r, err := range c.RecordsToEnd(b.t.Context()) {
		require.NoError(b.t, err)
		n, err := strconv.Atoi(string(r.Value))
		require.NoError(b.t, err)
		values[string(r.Key)] = append(values[string(r.Key)], n)
	}
	return values
}

// verify checks that balances, debits, credits and committed offsets are exactly what the journal says.
func (b *shutdownBank) verify(l *leat.Log) {
	t := b.t
	journal := b.readValues(l, "journal")
	for _, group := range []string{"rows", "blind"} {
		offsets, err := l.GroupOffsets(t.Context(), group)
		if !errors.Is(err, leat.ErrUnknownGroup) {
			require.NoError(t, err)
		}
		committed := 0
		for _, o := range offsets {
			committed += int(o.Offset)
		}
		require.Len(t, journal[group], committed, "transfers of group %s", group)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(journal[group]))), committed, "distinct transfers of group %s", group)
	}
	require.ElementsMatch(t, journal["blind"], b.readValues(l, "debits")[""])
	require.ElementsMatch(t, journal["blind"], b.readValues(l, "credits")[""])
	b.outcomes.Range(func(n, committed any) bool {
		require.Equal(t, committed, slices.Contains(journal["update"], n.(int)), "update %d", n)
		return true
	})

	want, got := make(map[string]int), make(map[string]int)
	for _, n := range slices.Concat(journal["rows"], journal["update"]) {
		from, to := accountsOf(n)
		want[from]--
		want[to]++
	}
	accounts, err := l.Table(t.Context(), "accounts")
	require.NoError(t, err)
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { // Update never accepts stale rows
		clear(got)
		for r, err := range tx.Scan(accounts, leat.KeyRange{}) {
			if err != nil {
				return err
			}
			if got[string(r.Key)], err = strconv.Atoi(string(r.Value)); err != nil {
				return err
			}
		}
		return nil
	}))
	require.Equal(t, want, got, "balances of %v", slices.Sorted(maps.Keys(want)))
}

// finish processes the remaining orders and jobs, and verifies that each has taken effect once.
func (b *shutdownBank) finish(l *leat.Log) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for _, kind := range []string{"rows", "blind"} {
		all.Go(func() { assert.ErrorIs(b.t, b.process(ctx, l, kind, func() {}), context.Canceled) })
	}
	for deadline := time.Now().Add(3 * shutdownHang); ; time.Sleep(50 * time.Millisecond) {
		journal := b.readValues(l, "journal")
		if len(journal["rows"]) >= b.orders && len(journal["blind"]) >= b.orders {
			break
		}
		require.True(b.t, time.Now().Before(deadline), "%d and %d of %d orders are processed", len(journal["rows"]), len(journal["blind"]), b.orders)
	}
	cancel()
	all.Wait()
	b.verify(l)
	finishQueue(b.t, b.queue, l)
}
