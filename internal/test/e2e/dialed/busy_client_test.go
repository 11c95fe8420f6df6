package dialed

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

var tinyListener = leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 1 << 20})

// concurrently makes n calls at once, and returns how long they took.
func concurrently(n int, call func(i int)) time.Duration {
	var calls sync.WaitGroup
	began := time.Now()
	for i := range n {
		calls.Go(func() { call(i) })
	}
	calls.Wait()
	return time.Since(began)
}

// The acknowledgements that would free the memory are behind the requests that wait for it.
func TestBurstBeyondTheListenersMemoryKeepsItsSession(t *testing.T) {
	for _, x := range []struct{ key, value int }{{1, 1}, {1, 8 << 10}, {600, 1}, {5 << 10, 8 << 10}} {
		t.Run(fmt.Sprint(x), func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				l, key := s.dial("a"), make([]byte, x.key)
				rows := openTable(t, l)
				require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(rows, key, make([]byte, x.value)) }))
				s.net.SlowAll(faultnet.Conditions{Latency: time.Millisecond})
				assert.Less(t, concurrently(600, func(int) { assert.Equal(t, x.value, count(t, rows, string(key))) }), 5*time.Second)
				assert.Zero(t, l.Metrics().Dial.SessionsLost)
			}, tinyListener)
		})
	}
}

func TestBriefBackpressureEndsNoOldSession(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "wide", leat.TopicConfig{Partitions: 100})
		l, rows := s.dial("a"), openTable(t, s.dial("b"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		concurrently(85, func(int) {
			assert.ErrorIs(t, fixture.OnlyError(fixture.NewConsumer(t, l, leat.Assign("wide")).Poll(ctx, 1)), context.DeadlineExceeded)
		})
		require.Greater(t, s.log.Metrics().Kafka.RequestBytes, int64(4<<20))
		stop := s.connect("b").open().misbehave(request(protocol.Time, none{}), 4000, pings)
		time.Sleep(2 * time.Second) // until the server has reclaimed what it can
		brief, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _, err := rows.Get(brief, []byte("k"))
		assert.ErrorIs(t, err, context.DeadlineExceeded, "no call has waited")
		time.Sleep(5 * time.Second)
		stop()
		time.Sleep(time.Second)
		assert.Zero(t, l.Metrics().Dial.SessionsLost)
	}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 6 << 20, MemoryBytesPerAddr: 6 << 20}))
}

// limitWrites sets the quota of the dialed Logs.
func (s *site) limitWrites(bytesPerSecond float64) {
	t := s.t
	broker, dialer := leattest.ServeKafkaInMemory(t, s.log)
	admin := fixture.NewKafkaClient(t, broker, kgo.Dialer(dialer))
	results, err := kadm.NewClient(admin).AlterClientQuotas(t.Context(), list(kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("leat")}},
		Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: bytesPerSecond}}}))
	require.NoError(t, err)
	require.NoError(t, results[0].Err)
	admin.Close()
}

func TestConsumerStartsUnderBackpressure(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "wide", leat.TopicConfig{Partitions: 16})
		fixture.Produce(t, s.log, "wide", 15, "last")
		l := s.dial("a")
		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		defer writers.Wait()
		defer cancel()
		openTable(t, l)
		s.limitWrites(100_000)
		for i := range byte(12) {
			writer := s.dial("a")
			rows := openTable(t, writer)
			writers.Go(func() {
				time.Sleep(time.Second) // until all have connected
				for ctx.Err() == nil {
					assert.NoError(t, writer.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(rows, []byte{i}, make([]byte, 40<<10)) }))
				}
			})
		}
		time.Sleep(2 * time.Second)
		limited, stop := context.WithTimeout(ctx, 3*time.Minute)
		defer stop()
		assert.NoError(t, fixture.OnlyError(fixture.NewConsumer(t, l, leat.Assign("wide")).Poll(limited, 1)))
	}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 128 << 10, FetchBytes: 128 << 10, MemoryBytes: 256 << 10, MemoryBytesPerAddr: 256 << 10}))
}

func TestThrottledWritesExpireNoJobLock(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.limitWrites(10_000)
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		fixture.Produce(t, s.log, "in", 0, "job")
		l := s.dial("a")
		rows := openTable(t, l)
		w, err := l.NewWorker(t.Context(), "work", list("in"))
		require.NoError(t, err)
		jobs, err := w.Take(t.Context(), 1)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second)
		defer cancel()
		value := make([]byte, 900<<10)
		put := func(i int) error {
			return l.Update(ctx, func(tx *leat.Tx) error { return tx.Put(rows, []byte{byte(i)}, value) })
		}
		concurrently(40, func(i int) {
			if err := put(i); err != nil {
				assert.ErrorIs(t, err, context.DeadlineExceeded)
			}
		})
		require.Error(t, ctx.Err(), "the quota had no effect")
		assert.NoError(t, w.Finish(t.Context(), nil, jobs...))
	})
}

func TestFullSessionReceivesEvents(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		c := prepare(s.log, s.connect("a"))
		var err error
		for err == nil {
			_, err = call(c, protocol.Read, protocol.ReadRequest{Kind: engine.ReadNewest, In: ref("rows")})
		}
		require.ErrorIs(t, err, leat.ErrUnavailable)
		fixture.CreateTopic(t, s.log, "new", leat.TopicConfig{})
		require.NotEmpty(t, must(c, protocol.Events, none{}).Topics)
	})
}

// saturate has clients of one address read a row, with more calls at once than tinyListener has memory for. It returns
// how long that took, and the number of lost sessions.
func (s *site) saturate(keyBytes, valueBytes int, meanwhile func()) (took time.Duration, lost int64) {
	const clients = 12
	t, key, stored := s.t, make([]byte, keyBytes), openTable(s.t, s.log)
	require.NoError(t, s.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(stored, key, make([]byte, valueBytes)) }))
	var logs [clients]*leat.Log
	var tables [clients]*leat.Table
	for i := range clients {
		logs[i] = s.dial("a")
		tables[i] = openTable(t, logs[i])
	}
	s.net.SlowAll(faultnet.Conditions{Latency: time.Millisecond})
	took = concurrently(60*clients, func(i int) {
		if i == 0 {
			meanwhile()
		}
		assert.Equal(t, valueBytes, count(t, tables[i%clients], string(key)))
	})
	for _, l := range logs {
		lost += l.Metrics().Dial.SessionsLost
		require.NoError(t, l.Close())
	}
	s.awaitIdle()
	return took, lost
}

func TestSaturatedClientsKeepTheirSessions(t *testing.T) {
	for _, x := range []struct{ key, value int }{{1, 1}, {1, 8 << 10}, {5 << 10, 8 << 10}} {
		t.Run(fmt.Sprint(x), func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				took, lost := s.saturate(x.key, x.value, func() {})
				assert.Less(t, took, 5*time.Second)
				assert.Zero(t, lost)
			}, tinyListener)
		})
	}
}

func TestSaturatedSessionResumesUnlessItsRepliesWereDiscarded(t *testing.T) {
	for valueBytes, discarded := range map[int]bool{1: false, 8 << 10: true} {
		run(t, func(t *testing.T, s *site) {
			_, lost := s.saturate(1, valueBytes, func() {
				s.net.CutOneWay("server", "a")
				time.Sleep(time.Second)
				s.net.ResetAll()
				s.net.Heal()
			})
			assert.Equal(t, discarded, lost > 0, "values of %d bytes", valueBytes)
		}, tinyListener)
	}
}

func TestBrokenConnectionsStallNoSaturatedClient(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		took, lost := s.saturate(1, 1, func() {
			s.net.CutOneWay("server", "a")
			time.Sleep(50 * time.Millisecond)
			s.net.ResetAll()
			s.net.Heal()
		})
		assert.Less(t, took, 5*time.Second)
		assert.Zero(t, lost)
	}, tinyListener)
}
