package kafka

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

func TestShareSessionEndsWithConnection(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 2}, func(x *shareTest) {
		x.produce(0, "a", "b")
		for _, want := range []string{"a#1 b#1", "a#2 b#2"} {
			m := x.member("m")
			require.Equal(x, want, m.fetch(m.request(10, 0)))
			m.Send(m.request(10))
			require.Equal(x, leat.QueueCounts{InFlight: 2}, x.counts())
			require.NoError(x, m.Close())
			require.Equal(x, leat.QueueCounts{Ready: 2}, x.counts())
		}
		m := x.member("m")
		m.epoch = 2
		require.Equal(x, "error 122", m.fetch(m.request(10)))

		// Both records were lost twice, so each now comes alone.
		x.produce(1, "c")
		m.epoch = 0
		require.Equal(x, "c#1", m.fetch(m.request(10, 0, 1)))
		require.Equal(x, "a#3", m.fetch(m.request(10)))
		require.Equal(x, "b#3", m.fetch(m.request(10)))

		// A session that was restarted on another connection outlives the first.
		next := x.member("m")
		require.Empty(x, next.fetch(next.request(0, 0)))
		require.NoError(x, m.Close())
		require.Equal(x, leat.QueueCounts{InFlight: 3}, x.counts())
		require.Empty(x, next.fetch(next.acknowledging(0, 0, 1, kgo.AckAccept)))
	})
}

func TestShareLockExpiresUnlessRenewed(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		x.produce(0, "a")
		m, other := x.member("m"), x.member("other")
		require.Equal(x, "a#1", m.fetch(m.request(10, 0)))
		start := time.Now()
		other.Send(other.request(10, 0))
		time.Sleep(20 * time.Second)
		renew := m.acknowledging(0, 0, 0, kgo.AckRenew)
		renew.IsRenewAck, renew.MaxBytes, renew.MaxWaitMillis = true, 0, 0
		require.Empty(x, m.fetch(renew))
		require.Equal(x, "a#2", other.receive())
		require.Equal(x, 50*time.Second, time.Since(start))
		require.Equal(x, "ack error 121", m.fetch(m.acknowledging(0, 0, 0, kgo.AckAccept)))
	})
}

func TestShareSessionLimits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		a := x.member("a")
		require.Equal(x, "partition error 3", a.fetch(a.request(0, 0, 1)))
		b := x.member("b")
		require.Equal(x, "error 133", b.fetch(b.request(0, 0, 1)), "too many partitions")
		b.epoch = 0
		require.Empty(x, b.fetch(b.request(0, 0)))
		c, start := x.member("c"), time.Now()
		require.Equal(x, "error 133", c.fetch(c.request(0)), "too many sessions")
		require.Equal(x, time.Minute, time.Since(start))
		require.NoError(x, a.Close())
		synctest.Wait()
		c.epoch = 0
		require.Equal(x, "partition error 3", c.fetch(c.request(0, 0, 1)))
	}, leat.WithKafkaLimits(leat.KafkaLimits{ShareSessions: 2, FetchSessionPartitions: 3}))
}

func TestShareSessionsOfOneConnection(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		m := x.member("")
		for i := range 8 {
			m.id, m.epoch = strconv.Itoa(i), 0
			require.Empty(x, m.fetch(m.request(0, 0)))
		}
		m.epoch = 0
		require.Empty(x, m.fetch(m.request(0, 0)), "a restart adds no session")
		m.id, m.epoch = "ninth", 0
		require.Equal(x, "error 133", m.fetch(m.request(0, 0)))

		// Unknown partitions take few of the 50 entries, and the member learns that some were not kept.
		m = x.member("ninth")
		var partitions []int32
		for p := range int32(101) {
			partitions = append(partitions, 100-p)
		}
		x.produce(0, "a")
		for _, want := range []string{"a#1", ""} {
			m.epoch = 0
			require.Equal(x, strings.TrimSpace(strings.Repeat("partition error 3 ", 100)+want), m.fetch(m.request(10, partitions...)))
			require.Equal(x, "error 123", m.fetch(m.request(10)))
		}
	}, leat.WithKafkaLimits(leat.KafkaLimits{FetchSessionPartitions: 50}))
}

func TestShareLockOutlastsIdleTimeout(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		x.alter(func(c *leat.QueueConfig) { c.LockDuration = 10 * time.Minute })
		x.produce(0, "a", "b", "c")
		done, renews, hangs := x.member("done"), x.member("renews"), x.member("hangs")
		require.Equal(x, "a#1", done.fetch(done.request(1, 0)))
		require.Equal(x, "b#1", renews.fetch(renews.request(1, 0)))
		require.Equal(x, "c#1", hangs.fetch(hangs.request(1, 0)))
		require.Empty(x, done.fetch(done.acknowledging(0, 0, 0, kgo.AckAccept)))
		time.Sleep(9 * time.Minute)
		require.Equal(x, leat.QueueCounts{InFlight: 2}, x.counts())
		require.EqualValues(x, 2, x.log.Metrics().Kafka.Connections, "a member without locks is idle")

		req := renews.acknowledging(0, 1, 1, kgo.AckRenew)
		req.IsRenewAck, req.MaxBytes, req.MaxWaitMillis = true, 0, 0
		require.Empty(x, renews.fetch(req))
		time.Sleep(9 * time.Minute)
		require.Equal(x, leat.QueueCounts{InFlight: 1, Ready: 1}, x.counts())
		require.EqualValues(x, 1, x.log.Metrics().Kafka.Connections, "so is one whose locks have expired")
	}, leat.WithKafkaLimits(leat.KafkaLimits{IdleTimeout: time.Minute}))
}

// A member is not to blame for a listener that closes. It may still be processing, though.
func TestShareSessionEndsWithListener(t *testing.T) {
	for ordered, want := range map[bool]string{false: "a#1 after 0s", true: "a#2 after 30s"} {
		inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
			x.alter(func(c *leat.QueueConfig) { c.OrderByKey = ordered })
			x.produce(0, "a")
			host, second := faultnet.New(1).Node("127.0.0.1"), *x
			ln, err := host.Listen(x.addr)
			require.NoError(x, err)
			second.dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
			ctx, cancel := context.WithCancel(x.Context())
			served := make(chan error)
			go func() { served <- x.log.ServeKafka(ctx, ln) }()
			m := second.member("m")
			require.Equal(x, "a#1", m.fetch(m.request(10, 0)))
			m.Send(m.request(10))
			synctest.Wait()
			cancel()
			require.NoError(x, <-served)

			m, start := x.member("m"), time.Now()
			got := m.fetch(m.request(10, 0))
			require.Equal(x, want, fmt.Sprint(got, " after ", time.Since(start)))
		})
	}
}
