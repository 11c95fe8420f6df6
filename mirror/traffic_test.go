package mirror_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/mirror"
)

// The TestTraffic tests are the benchmark behind the traffic table in bench/RESULTS.md. They run on virtual time.

// daily returns the traffic of the next period, in MB a day.
func (m *meter) daily(period time.Duration) float64 {
	before := m.bytes.Load()
	time.Sleep(period)
	mb := float64(m.bytes.Load()-before) / 1e6 * float64(day) / float64(period)
	m.t.Logf("%s: %.2f MB a day", m.t.Name(), mb)
	return mb
}

func TestTrafficWhileIdle(t *testing.T) {
	t.Parallel()
	for interval, limits := range map[time.Duration]struct{ sending, pulling float64 }{0: {3, 10}, 5 * time.Minute: {1, 1.5}} {
		t.Run(fmt.Sprint("PollInterval=", interval), func(t *testing.T) {
			inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
				w.source.create("in", leat.TopicConfig{Partitions: 12})
				w.source.add(0, "0")
				cfg, limit := w.config(), limits.sending
				if hub.site == w.source {
					limit = limits.pulling
				}
				cfg.PollInterval = interval
				m := w.startOver(hub, cfg)
				time.Sleep(2 * time.Minute)
				assert.Less(t, hub.daily(testenv.Size(10*time.Minute, 2*time.Hour)), limit)
				for range 60 {
					require.Zero(t, m.Status().Lag())
					time.Sleep(time.Second)
				}
				w.source.add(7, "1")
				time.Sleep(time.Second)
				assert.Equal(t, []string{"1"}, w.target.copies(7), "records do not wait for a poll")

				w.source.grow("in", 13)
				w.source.add(12, "2")
				time.Sleep(max(interval, time.Minute) + 40*time.Second)
				assert.Len(t, w.target.read("out"), 3)
				assert.Zero(t, m.Status().Lag())
				assert.Zero(t, m.Status().Failures)
			})
		})
	}
}

func TestTrafficWhileIdleOnLinkThatReconnects(t *testing.T) {
	testenv.SkipUnderRace(t, "it is slow, and measures only traffic")
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded([]string{"0"}, 500_000)...)
		hub, cfg := &meter{site: w.target}, w.config()
		cfg.PollInterval = 5 * time.Minute
		remote := mirror.Remote(append(hub.options(), upTo(kmsg.Fetch, 11))...) // returns whole batches, like Kafka
		run(t, w.source.link.endpoint(), remote, cfg).flush()
		hub.link.net.ResetAll()
		time.Sleep(11 * time.Minute)
		hub.link.net.ResetAll()
		assert.Less(t, hub.daily(70*time.Minute), 1.0)
	})
}

func TestTrafficWhilePaused(t *testing.T) {
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{MessageTimestampBeforeMax: day})
		size := testenv.Size(50, 1000) // the batch decides how long the backoff grows
		var batch []leat.Record
		for _, value := range padded(numbers(0, 900), size) {
			batch = append(batch, leat.Record{Topic: "in", Value: []byte(value)})
		}
		w.source.write(batch...)
		batch[0].Timestamp = time.Now().Add(-2 * day)
		w.source.write(batch...)
		w.source.write(batch...)
		m := w.startOver(hub, w.config(), upTo(kmsg.Fetch, 11)) // returns whole batches, like Kafka
		time.Sleep(testenv.Size(15*time.Minute, 6*time.Hour))
		assert.Less(t, hub.daily(testenv.Size(30*time.Minute, 12*time.Hour)), 20.0)
		assert.ErrorAs(t, m.Status().Err(), new(*mirror.RecordError))
		assert.EqualValues(t, 1800, m.Status().Lag())

		w.target.alter("out", func(c *leat.TopicConfig) { c.MessageTimestampBeforeMax = 0 })
		assert.Less(t, await(t, "the copy", func() bool { return m.Status().Records == 2700 }), 90*time.Second)
	})
}

func TestTrafficOfTrickle(t *testing.T) {
	testenv.SkipUnderRace(t, "it is slow, and measures only traffic")
	inBothModes(t, func(t *testing.T, w *world) {
		testenv.GateRuns(t, "exactly-once")
		const partitions = 500
		w.source.create("in", leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact})
		byMirror, byConsumer := &meter{site: w.source}, &meter{site: w.source}
		m := w.startOver(byMirror, w.config())
		consumer, err := kgo.NewClient(append(byConsumer.options(), kgo.ConsumeTopics("in"), kgo.DisableClientMetrics())...)
		require.NoError(t, err)
		defer consumer.Close()
		ctx, cancel := context.WithCancel(t.Context())
		var polling sync.WaitGroup
		defer polling.Wait()
		defer cancel()
		polling.Go(func() {
			for ctx.Err() == nil {
				consumer.PollFetches(ctx)
			}
		})
		time.Sleep(time.Minute)
		byMirror.bytes.Store(0)
		byConsumer.bytes.Store(0)
		seconds := testenv.Size(100, 1000)
		for i, value := range padded(numbers(0, seconds), 100) {
			w.source.write(leat.Record{Topic: "in", Partition: int32(i % partitions), Key: []byte(value[:10]), Value: []byte(value[10:])})
			time.Sleep(time.Second)
		}
		ratio := float64(byMirror.bytes.Load()) / float64(byConsumer.bytes.Load())
		t.Logf("%.1f times a consumer's traffic, %.0f MB a day", ratio, float64(byMirror.bytes.Load())/1e6*day.Seconds()/float64(seconds))
		assert.Less(t, ratio, 5.0)
		assert.EqualValues(t, seconds, m.Status().Records)
		assert.Zero(t, m.Status().Lag())
	})
}

func TestTrafficOfTrickleBesideLargeBatches(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.source.add(0, padded([]string{"0"}, 500_000)...)
		hub := &meter{site: w.source}
		w.startOver(hub, w.config(), upTo(kmsg.Fetch, 11)).flush()
		hub.bytes.Store(0)
		for range 4 { // kgo opens a connection for metadata every five minutes
			w.source.add(1, "value")
			time.Sleep(4 * time.Minute)
		}
		assert.Less(t, hub.bytes.Load(), int64(200_000))
	})
}

func TestTrafficWhileAllPartitionsArePaused(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		const partitions = 12
		w.source.create("in", leat.TopicConfig{Partitions: partitions, Retention: leat.Forever})
		w.target.create("out", leat.TopicConfig{})
		for n, value := range padded(numbers(0, partitions), 5000) {
			r := aged(value, 21*day)
			r.Partition = int32(n)
			w.source.write(r)
		}
		hub, cfg := &meter{site: w.source}, w.config()
		cfg.PollInterval = 5 * time.Minute
		w.startOver(hub, cfg)
		time.Sleep(15 * time.Minute)
		assert.Less(t, hub.daily(30*time.Minute), 25.0)
	})
}

func TestTrafficWhileTheTargetIsDenied(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		var denied atomic.Bool
		w.target.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
			Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) []bool {
				return slices.Repeat([]bool{!denied.Load()}, len(actions))
			}}))
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		hub := &meter{site: w.target}
		m := w.startOver(hub, w.config())
		m.flush()
		denied.Store(true)
		w.source.add(0, "1")
		time.Sleep(6 * time.Minute)
		assert.Less(t, hub.daily(3*time.Minute), 5.0)
		denied.Store(false)
		await(t, "the copy", func() bool { return m.Status().Records == 2 })
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
	})
}

func TestTrafficWhileTheTargetIsDeleted(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 12})
		w.source.add(0, "0")
		hub, cfg := &meter{site: w.source}, w.config()
		cfg.PollInterval = 5 * time.Minute
		m := w.startOver(hub, cfg)
		m.flush()
		require.NoError(t, w.target.DeleteTopic(t.Context(), "out"))
		time.Sleep(10 * time.Minute)
		assert.Less(t, hub.daily(10*time.Minute), 20.0)
		assert.ErrorIs(t, m.tryFlush(15*time.Second), mirror.ErrTargetChanged)
	})
}

func TestTrafficWhileTheGroupIsDenied(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		var granted atomic.Bool
		w.source.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
			Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (allowed []bool) {
				for _, a := range actions {
					allowed = append(allowed, a.Name != group || granted.Load())
				}
				return allowed
			}}))
		w.source.create("in", leat.TopicConfig{Partitions: 12})
		w.source.add(0, "0")
		hub, cfg := &meter{site: w.source}, w.config()
		cfg.PollInterval = 5 * time.Minute
		m := w.startOver(hub, cfg)
		time.Sleep(3 * time.Minute)
		assert.Less(t, hub.daily(10*time.Minute), 3.0)
		require.ErrorIs(t, m.tryFlush(time.Second), kerr.GroupAuthorizationFailed, "Flush ends the pause")
		granted.Store(true)
		await(t, "the copy", func() bool { return m.Status().Records == 1 })
	})
}

func TestTrafficWhileTheSourceIsUnavailable(t *testing.T) {
	for _, fault := range []string{"deleted", "denied"} {
		t.Run(fault, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				var denied atomic.Bool
				w.source.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
					Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) []bool {
						return slices.Repeat([]bool{!denied.Load()}, len(actions))
					}}))
				w.source.create("in", leat.TopicConfig{Partitions: 12})
				hub, cfg := &meter{site: w.source}, w.config()
				cfg.PollInterval = 5 * time.Minute
				m := w.startOver(hub, cfg)
				m.flush()
				if denied.Store(fault == "denied"); fault == "deleted" {
					require.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
				}
				time.Sleep(10 * time.Minute)
				assert.Less(t, hub.daily(10*time.Minute), 4.0)
				require.Error(t, m.Status().Err())
				if denied.Store(false); fault == "deleted" {
					w.source.create("in", leat.TopicConfig{Partitions: 12})
				}
				w.source.add(0, "0")
				time.Sleep(cfg.PollInterval + time.Minute)
				assert.Equal(t, []string{"0"}, w.target.copies(0))
			})
		})
	}
}

func TestTrafficWhileTheTargetIsFull(t *testing.T) {
	testenv.SkipUnderRace(t, "it is slow, and measures only traffic")
	inBothDirections(t, func(t *testing.T, w *world, hub *meter) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 100), 1000)...)
		w.target.create("out", leat.TopicConfig{})
		w.target.create("filler", leat.TopicConfig{})
		w.target.fill("filler")
		m := w.startOver(hub, w.config())
		time.Sleep(25 * time.Minute)
		assert.Less(t, hub.daily(25*time.Minute), 20.0)
		require.ErrorIs(t, m.Status().Err(), kerr.KafkaStorageError)
		w.target.disk.SetCapacity(1 << 30)
		assert.Less(t, await(t, "the copy", func() bool { return m.Status().Records == 100 }), 2*time.Minute)
	})
}
