package torture

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

var (
	yearsSeed     = flag.Uint64("leat.years-seed", 0, "seed of TestYears; 0 picks a new seed")
	yearsDuration = flag.Duration("leat.years-duration", 6*time.Second, "how long TestYears runs; one hour simulates a year")
)

// yearsSpeed is the speedup factor of the nodes' clocks.
const yearsSpeed = 365 * 24

// fastClock is a clock on which a year passes in an hour.
type fastClock struct {
	base.SystemClock
	began time.Time // system time at the start
	start time.Time
}

// Now returns the accelerated time.
func (c *fastClock) Now() time.Time { return c.start.Add(yearsSpeed * time.Since(c.began)) }

// timerMin is the minimum real duration of a timer. Without it, frequent timers would starve
// everything else of CPU.
const timerMin = 20 * time.Millisecond

func (c *fastClock) real(d time.Duration) time.Duration {
	if d <= 0 {
		return d
	}
	return max(d/yearsSpeed, timerMin)
}

// NewTimer returns a timer that fires when d has passed on the clock.
func (c *fastClock) NewTimer(d time.Duration) base.Timer {
	return &fastTimer{c.SystemClock.NewTimer(c.real(d)), c}
}

type fastTimer struct {
	base.Timer
	clock *fastClock
}

func (t *fastTimer) Reset(d time.Duration) bool { return t.Timer.Reset(t.clock.real(d)) }

// years is a run of TestYears.
type years struct {
	t   *testing.T
	c   *simcluster.Cluster
	ctx context.Context // the clients' context

	mu     sync.Mutex
	nodes  map[int]seam.Node
	values map[leat.TopicPartition]map[leat.Offset]string // acknowledged values

	sent, read, topics, groups atomic.Int64
}

const (
	yearsDays  = "days"  // topic with a retention of a few hours
	yearsSized = "sized" // topic with size-based retention
	yearsState = "state" // compacted topic
	// yearsKept is the retention of yearsDays and of an empty group's offsets. It is about one
	// second of real time.
	yearsKept = 3 * time.Hour
	yearsLogs = 100
)

// TestYears simulates a long-running cluster. The clocks are accelerated, so retention, compaction
// and expiry run many times. The Raft logs are short, so they are truncated constantly. Counters
// start at values typical of an old cluster. The only faults are node restarts and replacements,
// one at a time.
func TestYears(t *testing.T) {
	testenv.SoakOnly(t, "uses the real clock and new seeds")
	seed, duration := *yearsSeed, *yearsDuration
	if seed == 0 {
		seed = rand.Uint64() >> 1
	}
	t.Logf("replay with: make years SEED=%d DURATION=%v", seed, duration)
	rng := rand.New(rand.NewPCG(seed, 1))
	// Start a few hours before a count of seconds or days overflows, or before a leap day.
	start := []time.Time{
		time.Unix(math.MaxInt32, 0), time.Unix(math.MaxUint32, 0),
		time.Date(2028, 2, 29, 0, 0, 0, 0, time.UTC), time.Date(2100, 3, 1, 0, 0, 0, 0, time.UTC),
	}[rng.IntN(4)].Add(-5 * time.Hour)
	clock := &fastClock{began: time.Now(), start: start}
	numbers := []raftmeta.Numbers{
		{},
		{Shard: math.MaxInt32 - 5, Partition: math.MaxInt32 - 5, ProducerID: math.MaxInt32 - 500},
		{Shard: math.MaxUint32 - 5, Partition: math.MaxUint32 - 5, ProducerID: math.MaxUint32 - 500},
		{Shard: math.MaxInt64 - 5, Partition: math.MaxInt64 - 5, ProducerID: math.MaxInt64 - 1e9},
	}[rng.IntN(4)]
	apart := []int{0, 1}[rng.IntN(2)]
	t.Logf("from %v, %+v, apart %d", start, numbers, apart)
	y := &years{t: t, nodes: make(map[int]seam.Node), values: make(map[leat.TopicPartition]map[leat.Offset]string)}
	checkLeaks(t, new([]goleak.Option))
	y.c = simcluster.New(t, 3, simcluster.Options{Seed: seed, NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
		cfg.Logger = slog.New(slog.DiscardHandler)
		cfg.Clock = clock
		cfg.MemTableBytes, cfg.TailCacheBytes = 1<<20, 1<<20
		cfg.RetentionCheckInterval, cfg.CompactionInterval = 5*time.Minute, 15*time.Second
		cfg.Groups = leat.GroupsConfig{OffsetsPartitions: 4, SessionTimeout: 5 * yearsSpeed * time.Second, HeartbeatInterval: yearsSpeed * time.Second / 3, OffsetsRetention: yearsKept}
		cfg.Cluster = &replication.Config{HeartbeatInterval: yearsSpeed * simcluster.HeartbeatInterval, SessionTimeout: yearsSpeed * simcluster.SessionTimeout, ShardsPerFactor: 2}
		seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries, seam.Of(cfg).Numbers = apart, yearsLogs, numbers
		seam.Of(cfg).Opened = func(n seam.Node) {
			y.mu.Lock()
			defer y.mu.Unlock()
			y.nodes[id] = n
		}
	}}})
	y.c.Start(1, 2, 3)
	l := y.c.Node(1)
	for name, cfg := range map[string]leat.TopicConfig{
		yearsDays:  {Partitions: 3, Retention: yearsKept},
		yearsSized: {Partitions: 2, RetentionBytes: 64 << 10, Retention: leat.Forever},
		yearsState: {Partitions: 2, CleanupPolicy: leat.Compact, DeleteRetention: time.Hour, MinCleanableDirtyRatio: -1},
	} {
		if _, err := l.CreateTopic(t.Context(), name, cfg); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := context.WithTimeout(t.Context(), duration)
	defer stop()
	y.ctx = ctx
	var clients sync.WaitGroup
	for _, topic := range []string{yearsDays, yearsSized, yearsState} {
		clients.Go(func() { y.produce(l, topic) })
		clients.Go(func() { y.follow(l, topic) })
	}
	clients.Go(func() { y.makeTopics(l) })
	clients.Go(func() { y.visit(l) })
	y.maintain(rng)
	clients.Wait()
	t.Logf("%v passed: %d records sent, %d read, %d topics and %d groups came and went",
		clock.Now().Sub(start).Round(time.Hour), y.sent.Load(), y.read.Load(), y.topics.Load(), y.groups.Load())
	if y.sent.Load() == 0 || y.read.Load() == 0 || y.topics.Load() == 0 || y.groups.Load() == 0 {
		t.Error("the run shows nothing")
	}
	y.settle()
	// Check that the final state can be reopened.
	y.c.Crash(100, 1, 2, 3)
	y.c.Start(1, 2, 3)
	y.settle()
}

// failed reports a client's error, unless the run has ended.
func (y *years) failed(what string, err error) {
	if y.ctx.Err() == nil {
		y.t.Errorf("%s: %v", what, err)
	}
}

// pause sleeps for d. It returns false if the run has ended.
func (y *years) pause(d time.Duration) bool {
	select {
	case <-y.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// produce sends records until the run ends, and occasionally switches to a new producer.
func (y *years) produce(l *leat.Log, topic string) {
	for n := 0; y.ctx.Err() == nil; {
		p, err := l.NewProducer(leat.WithDeliveryTimeout(yearsSpeed * time.Minute))
		if err != nil {
			y.failed("a new producer", err)
			return
		}
		for range 200 {
			n++
			r := leat.Record{Topic: topic, Key: fmt.Append(nil, "k", n%50), Value: fmt.Append(nil, topic, " ", n)}
			if n%7 == 0 {
				r.Value = append(r.Value, make([]byte, 3000)...)
			}
			at, err := p.ProduceSync(y.ctx, r)
			if err != nil {
				y.failed("produce to "+topic, err)
				break
			}
			y.sent.Add(1)
			y.acknowledged(at[0], string(r.Value))
			if !y.pause(time.Millisecond) {
				break
			}
		}
		if err := p.Close(); err != nil {
			y.failed("close a producer", err)
		}
	}
}

func (y *years) acknowledged(at leat.RecordMetadata, value string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	tp := leat.TopicPartition{Topic: at.Topic, Partition: at.Partition}
	if y.values[tp] == nil {
		y.values[tp] = make(map[leat.Offset]string)
	}
	if was, ok := y.values[tp][at.Offset]; ok {
		y.t.Errorf("%v: offset %d was given to %.40q and to %.40q", tp, at.Offset, was, value)
	}
	y.values[tp][at.Offset] = value
}

// check compares a record with the acknowledged value.
func (y *years) check(r leat.Record) {
	y.mu.Lock()
	defer y.mu.Unlock()
	want, ok := y.values[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}][r.Offset]
	if ok && want != string(r.Value) {
		y.t.Errorf("%s-%d, offset %d: %.40q, and %.40q was acknowledged", r.Topic, r.Partition, r.Offset, r.Value, want)
	}
}

// follow consumes a topic as a group member for the whole run.
func (y *years) follow(l *leat.Log, topic string) {
	next := make(map[int32]leat.Offset)
	g, err := l.JoinGroup(y.ctx, "of "+topic, []string{topic}, leat.WithMaxPollInterval(yearsSpeed*time.Minute), leat.WithResetPolicy(leat.ResetEarliest),
		leat.OnLost(func(context.Context, []leat.TopicPartition) { clear(next) })) // consumption restarts from the committed offsets
	if err != nil {
		y.failed("join", err)
		return
	}
	for y.ctx.Err() == nil {
		rs, err := g.Poll(y.ctx, 0)
		if err != nil {
			y.failed("poll "+topic, err)
			continue
		}
		for _, r := range rs {
			if r.Offset < next[r.Partition] {
				y.t.Errorf("%s-%d: offset %d came after %d", topic, r.Partition, r.Offset, next[r.Partition]-1)
			}
			next[r.Partition] = r.Offset + 1
			y.check(r)
			y.read.Add(1)
		}
		if err := g.Commit(y.ctx); err != nil {
			y.failed("commit "+topic, err)
		}
	}
	if err := g.Close(); err != nil {
		y.t.Errorf("leave: %v", err)
	}
}

// makeTopics repeatedly creates, alters, uses and deletes topics.
func (y *years) makeTopics(l *leat.Log) {
	for n := 0; y.ctx.Err() == nil; n++ {
		name := fmt.Sprint("topic-", n%3)
		err := func() error {
			if _, err := l.CreateTopic(y.ctx, name, leat.TopicConfig{Partitions: 1 + n%3}); err != nil {
				return err
			}
			if err := l.AlterTopic(y.ctx, name, func(c *leat.TopicConfig) { c.Retention = time.Duration(1+n) * time.Hour }); err != nil {
				return err
			}
			p, err := l.NewProducer(leat.WithDeliveryTimeout(yearsSpeed * time.Minute))
			if err != nil {
				return err
			}
			_, err = p.ProduceSync(y.ctx, leat.Record{Topic: name, Value: []byte(name)})
			if err = errors.Join(err, p.Close()); err != nil {
				return err
			}
			if n%4 == 0 {
				if err := l.AddPartitions(y.ctx, name, 5); err != nil {
					return err
				}
			}
			return l.DeleteTopic(y.ctx, name)
		}()
		if err != nil {
			y.failed(name, err)
			return
		}
		y.topics.Add(1)
	}
}

// visit repeatedly joins a new group, commits, and abandons the group.
func (y *years) visit(l *leat.Log) {
	for n := 0; y.pause(50 * time.Millisecond); n++ {
		name := fmt.Sprint("visitor ", n)
		tp := leat.TopicPartition{Topic: yearsDays}
		if err := l.SetGroupOffsets(y.ctx, name, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 0}}); err != nil {
			y.failed(name, err)
			return
		}
		y.groups.Add(1)
	}
}

// maintain restarts and replaces nodes in turn until the run ends.
func (y *years) maintain(rng *rand.Rand) {
	for y.pause(time.Duration(500+rng.IntN(1000)) * time.Millisecond) {
		id := 2 + rng.IntN(2)
		if rng.IntN(3) == 0 {
			y.c.Wipe(id)
		} else {
			y.c.Stop(id)
		}
		y.pause(time.Duration(rng.IntN(500)) * time.Millisecond)
		y.c.Start(id)
		if !y.awaitHealthy() {
			return
		}
	}
}

// awaitHealthy waits until no replica is lost or being rebuilt, so that the next node can be taken
// down.
func (y *years) awaitHealthy() bool {
	ctx, cancel := context.WithTimeout(y.t.Context(), settleWithin)
	defer cancel()
	for {
		info, err := y.c.Node(1).ClusterInfo(ctx)
		if err == nil {
			err = isSettled(info)
		}
		if err == nil {
			return true
		}
		select {
		case <-ctx.Done():
			y.t.Errorf("%v after a node was restarted or replaced: %v", settleWithin, err)
			return false
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// settle waits until expired data is gone and the replicas are identical.
func (y *years) settle() {
	ctx, cancel := context.WithTimeout(y.t.Context(), settleWithin)
	defer cancel()
	for {
		err := errors.Join(y.expired(ctx), y.equal(ctx))
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			info, infoErr := y.c.Node(1).ClusterInfo(y.t.Context())
			y.t.Errorf("%v after the end: %v\n%+v, %v", settleWithin, err, info, infoErr)
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// expired returns an error while any data that should have expired remains.
func (y *years) expired(ctx context.Context) error {
	l := y.c.Node(1)
	groups, err := l.Groups(ctx)
	if err != nil || len(groups) > 0 {
		return fmt.Errorf("groups are left: %d, %v", len(groups), err)
	}
	topic, err := l.Topic(ctx, yearsDays)
	if err != nil {
		return err
	}
	for number := range int32(topic.NumPartitions()) {
		p, err := topic.Partition(number)
		if err != nil {
			return err
		}
		info, err := p.Info(ctx)
		if err != nil || info.LogStart < info.HighWatermark {
			return fmt.Errorf("records are left: [%d, %d) of %v, %v, %v", info.LogStart, info.HighWatermark, info.TopicPartition, info.MaxTimestamp, err)
		}
	}
	return nil
}

// equal returns an error while the replicas differ.
func (y *years) equal(ctx context.Context) error {
	info, err := y.c.Node(1).ClusterInfo(ctx)
	if err == nil {
		err = isSettled(info)
	}
	if err != nil {
		return err
	}
	for _, s := range info.Shards {
		if s.Kind == "metadata" {
			continue
		}
		var sums []string
		for _, on := range s.Replicas {
			y.mu.Lock()
			node := y.nodes[int(on.Node)]
			y.mu.Unlock()
			sum, applied, err := node.ShardHash(base.ShardID(s.ID))
			if err != nil {
				return fmt.Errorf("shard %d on node %d: %w", s.ID, on.Node, err)
			}
			sums = append(sums, fmt.Sprintf("%d: %x", applied, sum))
		}
		if slices.Sort(sums); len(slices.Compact(sums)) > 1 {
			return fmt.Errorf("the replicas of shard %d have %v", s.ID, sums)
		}
	}
	return nil
}
