package mirror_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestNewRejectsInvalidSettings(t *testing.T) {
	t.Parallel()
	remote := func(options ...kgo.Opt) mirror.Endpoint {
		return mirror.Remote(append(options, kgo.SeedBrokers("hub.invalid:9092"))...)
	}
	topics := map[string]string{"a": ""}
	for want, cfg := range map[string]mirror.Config{
		`name ""`:            {Topics: topics},
		`name "a b"`:         {Name: "a b", Topics: topics},
		"at least one topic": {Name: "m"},
		`topic name "x/y"`:   {Name: "m", Topics: map[string]string{"a": "x/y"}},
		"DeleteAfter":        {Name: "m", Topics: topics, DeleteAfter: -1},
		"BytesPerSecond":     {Name: "m", Topics: topics, BytesPerSecond: -1},
		"PollInterval":       {Name: "m", Topics: topics, PollInterval: time.Hour},
		"same target":        {Name: "m", Topics: map[string]string{"a": "", "b": "a"}, ExactlyOnce: true},
	} {
		_, err := mirror.New(remote(), remote(), cfg)
		assert.ErrorContains(t, err, want)
	}
	for want, target := range map[string]mirror.Endpoint{
		"use Local with a Log":   mirror.Local(nil),
		"no nil option":          remote(nil),
		"SeedBrokers is":         mirror.Remote(kgo.ClientID("a")),
		"consumer and group":     remote(kgo.ConsumerGroup("g")),
		"RecordDeliveryTimeout":  remote(kgo.RecordDeliveryTimeout(time.Minute)),
		"DisableIdempotentWrite": remote(kgo.DisableIdempotentWrite()),
		"TransactionalID":        remote(kgo.TransactionalID("t")),
		"RecordPartitioner":      remote(kgo.RecordPartitioner(kgo.RoundRobinPartitioner())),
		"ProducerBatchMaxBytes":  remote(kgo.ProducerBatchMaxBytes(1000)),
	} {
		_, err := mirror.New(remote(), target, mirror.Config{Name: "m", Topics: topics})
		assert.ErrorContains(t, err, want)
		assert.ErrorContains(t, err, "target")
	}
	_, err := mirror.New(remote(kgo.DialTLS()), remote(kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.TransactionTimeout(time.Minute)),
		mirror.Config{Name: "m", Topics: topics})
	assert.NoError(t, err)
}

func TestUnfitTopicsAreErrors(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 17})
		w.target.create("out", leat.TopicConfig{})
		assert.ErrorContains(t, w.start().tryFlush(time.Minute), "needs a partition for every 16")
		cfg := w.config()
		cfg.Name, cfg.Topics = "self", map[string]string{"in": "in"}
		assert.ErrorContains(t, run(t, mirror.Local(w.source.Log), w.source.link.endpoint(), cfg).tryFlush(time.Minute), "it is the source topic")
		cfg.Name, cfg.Topics = "internal", map[string]string{"__consumer_offsets": "out"}
		assert.ErrorContains(t, run(t, mirror.Local(w.source.Log), mirror.Local(w.target.Log), cfg).tryFlush(time.Minute), "internal topics")
	})
}

func TestRunEndsWithItsLog(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := run(t, mirror.Local(w.source.Log), w.target.link.endpoint(), w.config())
		m.flush()
		assert.ErrorIs(t, m.Run(t.Context()), mirror.ErrRunning)
		w.target.link.cut()
		w.source.add(0, "in flight")
		time.Sleep(time.Second)
		require.NoError(t, w.source.Close())
		assert.ErrorIs(t, m.tryFlush(time.Second), leat.ErrClosed)
		assert.Equal(t, mirror.Stopped, m.Status().Role)
		assert.ErrorIs(t, m.Run(t.Context()), leat.ErrClosed)
		assert.ErrorIs(t, m.TranslateGroups(t.Context(), "g"), leat.ErrClosed)
	})
}

func TestStopRepeatsNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 600), 1000)...)
		w.target.link.net.SlowAll(faultnet.Conditions{Latency: 20 * time.Millisecond, BytesPerSecond: 50_000})
		m, err := mirror.New(mirror.Local(w.source.Log), w.target.link.endpoint(), w.config())
		require.NoError(t, err)
		runs := 0
		for ; m.Status().Records < 600; runs++ {
			require.Less(t, runs, 100)
			ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
			require.NoError(t, m.Run(ctx))
			cancel()
		}
		assert.Greater(t, runs, 1)
		assert.Equal(t, numbers(0, 600), unpadded(w.target.copies(0)))
		assert.NotContains(t, w.logs.String(), "level=WARN")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		assert.ErrorContains(t, m.Flush(ctx), "is not running")
	})
}

func TestStandbyTakesOver(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		first := w.start()
		first.flush()
		standby := run(t, mirror.Local(w.source.Log), mirror.Local(w.target.Log), w.config())
		w.source.add(0, "1")
		standby.flush()
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
		assert.Equal(t, mirror.Standby, standby.Status().Role)
		assert.Equal(t, first.partition(0), standby.partition(0))

		different := w.start(func(c *mirror.Config) { c.Topics["in"] = "elsewhere" })
		assert.ErrorContains(t, different.tryFlush(time.Minute), "same name and different topics")
		different.stop()

		w.target.link.refuse(true)
		w.target.link.cut()
		time.Sleep(time.Minute)
		assert.ErrorContains(t, standby.Status().Err(), "refused", "the error of the active mirror")
		w.target.link.refuse(false)
		w.target.link.restore()
		time.Sleep(time.Minute)

		w.source.link.cut() // the first mirror still reaches the target
		w.source.add(0, "2")
		standby.flush()
		w.source.link.restore()
		await(t, "demotion", func() bool { return first.Status().Role == mirror.Standby })
		w.source.add(0, "3")
		first.flush()
		standby.stop()
		w.source.add(0, "4")
		first.flush()
		assert.Equal(t, numbers(0, 5), w.target.copies(0))
	})
}

func TestMirrorsOnClusterNodes(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprint("exactly-once=", exactlyOnce), func(t *testing.T) {
			testenv.GateRuns(t, "exactly-once=true")
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				// Both topics are on the cluster, so that a node's failure hits the source and the target.
				w, c := &world{t: t, exactlyOnce: exactlyOnce, logs: new(logBuffer)}, replicationtest.NewCluster(t, 3)
				fixture.CreateTopic(t, c.Node(1), "in", leat.TopicConfig{Partitions: 3, Spread: true})
				mirrors := make(map[int]*running)
				start := func(id int) { mirrors[id] = run(t, mirror.Local(c.Node(id)), mirror.Local(c.Node(id)), w.config()) }
				write := func(id, round int) {
					for p := range int32(3) {
						fixture.Produce(t, c.Node(id), "in", p, numbers(10*round, 10*round+10)...)
					}
				}
				for id := 1; id <= 3; id++ {
					start(id)
				}
				write(1, 0)
				mirrors[1].flush()
				for round, killActive := range []bool{true, false} {
					victim := 1
					for (mirrors[victim].Status().Role == mirror.Active) != killActive {
						victim++
					}
					other := victim%3 + 1
					write(other, 2*round+1)
					c.Kill(victim)
					write(other, 2*round+2)
					mirrors[other].flush()
					mirrors[victim].stop()
					c.Start(victim)
					start(victim)
					mirrors[victim].flush()
				}
				time.Sleep(time.Second) // for the markers
				for p := range int32(3) {
					got := valuesOf(read(t, c.Node(1), "out", p))
					if !exactlyOnce {
						got = firsts(got)
					}
					assert.Equal(t, numbers(0, 50), got)
				}
			})
		})
	}
}

// Every ping first waits for the silent broker, which must not pass for an outage of the whole target.
func TestSilentTargetBrokerEndsTheRound(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		c := replicationtest.NewCluster(t, 3)
		fixture.CreateTopic(t, c.Node(1), "out", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1, DedicatedShards: 3})
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		reachable, cut := context.WithCancel(t.Context())
		defer cut()
		addrs := c.ClientAddrs()
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == addrs[0] && reachable.Err() != nil {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, err := c.Dial(ctx, network, addr)
			if addr == addrs[0] && err == nil {
				context.AfterFunc(reachable, func() { _ = conn.Close() }) // it may be closed already
			}
			return conn, err
		}
		m := run(t, mirror.Local(w.source.Log), mirror.Remote(kgo.SeedBrokers(addrs...), kgo.Dialer(dial)), w.config())
		write := func() {
			for p := range int32(3) {
				w.source.add(p, "a")
			}
		}
		write()
		m.flush()
		cut()
		synctest.Wait()
		write()
		took := await(t, "the round's end", func() bool { return m.Status().Err() != nil })
		assert.Less(t, took, 90*time.Second)
		assert.Contains(t, w.logs.String(), "not acknowledged in time")
	})
}

func TestUnavailableTargetPartitionStopsNoOther(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		testenv.GateRuns(t, "exactly-once")
		c := replicationtest.NewCluster(t, 3)
		fixture.CreateTopic(t, c.Node(1), "out", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1, DedicatedShards: 3})
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		m := run(t, mirror.Local(w.source.Log), mirror.Remote(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial)), w.config())
		write := func(value string) {
			for p := range int32(3) {
				w.source.add(p, value)
			}
		}
		write("0")
		m.flush()
		down := c.Leader("out", 1)
		time.Sleep(time.Second) // for the markers
		c.Kill(down)
		if w.exactlyOnce { // a transaction that includes the partition could not end
			time.Sleep(time.Minute)
		}
		write("1")
		await(t, "the other partitions", func() bool { return m.partition(0).Offset == 2 && m.partition(2).Offset == 2 })
		time.Sleep(30 * time.Second)
		assert.Error(t, m.partition(1).Err)
		write("2")
		await(t, "the other partitions", func() bool { return m.partition(0).Offset == 3 && m.partition(2).Offset == 3 })
		assert.NoError(t, m.partition(0).Err)
		c.Start(down)
		m.flush()
		time.Sleep(time.Second) // for the markers
		for p := range int32(3) {
			assert.Equal(t, numbers(0, 3), valuesOf(read(t, c.Node(1), "out", p)))
		}
	})
}

func TestMirrorLeavesSourceLeaderWhoseDiskHangs(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		c := replicationtest.NewCluster(t, 3)
		fixture.CreateTopic(t, c.Node(1), "in", leat.TopicConfig{})
		fixture.Produce(t, c.Node(1), "in", 0, "0")
		time.Sleep(10 * time.Second) // for the leaders to be balanced
		hung, addrs := c.Leader("in", 0), c.ClientAddrs()
		m := run(t, mirror.Remote(kgo.SeedBrokers(addrs...), kgo.Dialer(c.Dial)), mirror.Local(w.target.Log), w.config())
		m.flush()
		time.Sleep(10 * time.Second)
		c.HangDisk(hung)
		defer c.RepairDisk(hung)
		fixture.Produce(t, c.Node(hung%3+1), "in", 0, "1")
		assert.Less(t, await(t, "the copy", func() bool { return m.Status().Records == 2 }), time.Minute)
	})
}

// The copier can resume before the watcher has listed the source in the new role.
func TestFlushWaitsWhileTheSourceIsNotListed(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.link.net.SlowAll(faultnet.Conditions{Jitter: 5 * time.Millisecond, BreakChance: 0.05})
		w.source.add(0, "0")
		for i := range 40 {
			m := w.start(func(c *mirror.Config) { c.Name = fmt.Sprint("m", i) })
			m.flush()
			require.Positive(t, m.Status().Records)
			m.stop()
		}
	})
}

func TestStandbyWithAnotherTargetIsAnError(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		w.start().flush()
		other := run(t, mirror.Local(w.source.Log), mirror.Local(newSite(t).Log), w.config())
		err := other.tryFlush(time.Minute)
		assert.ErrorContains(t, err, "has another target")
		assert.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}
