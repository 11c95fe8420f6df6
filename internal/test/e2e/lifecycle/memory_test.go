package lifecycle

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestMemoryBudgetTooSmall(t *testing.T) {
	for _, budget := range []int64{-1, 16<<20 - 1} {
		_, err := leat.Open(t.Context(), leat.Config{InMemory: true, MemoryBudget: budget})
		var invalid *leat.ConfigError
		require.ErrorAs(t, err, &invalid)
		require.Equal(t, "MemoryBudget", invalid.Property)
		require.ErrorContains(t, err, "at least 16 MiB")
	}
}

func TestMemoryBudgetSizesUnsetCaches(t *testing.T) {
	t.Parallel()
	for explicit, want := range map[int64]int64{0: 2 << 20, 4 << 20: 4 << 20} {
		l := fixture.Open(t, leat.Config{InMemory: true, MemoryBudget: 16 << 20, TailCacheBytes: explicit})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		fixture.ProduceEach(t, l, "t", 0, slices.Repeat([]string{strings.Repeat("x", 64<<10)}, 100)...)
		require.InDelta(t, want, l.Metrics().Storage.TailCacheBytes, 128<<10)
	}
}

// The buffer of a producer shrinks with the budget, but the size that a record may have does not.
func TestMemoryBudgetAcceptsLargeRecords(t *testing.T) {
	t.Parallel()
	l := fixture.Open(t, leat.Config{InMemory: true, MemoryBudget: 16 << 20})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{MaxMessageBytes: 8 << 20})
	small, large := leat.Record{Topic: "t", Value: []byte("x")}, leat.Record{Topic: "t", Value: make([]byte, 3<<20)}
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(fixture.Context(t), small, large, large, small)
	require.NoError(t, err)
	require.Equal(t, []string{"x", string(large.Value), string(large.Value), "x"}, fixture.CommittedValues(t, l, "t"))

	chained := make(chan error, 1)
	p.Produce(t.Context(), large, func(leat.RecordMetadata, error) {
		p.Produce(t.Context(), small, func(_ leat.RecordMetadata, err error) { chained <- err })
	})
	require.NoError(t, <-chained)

	p, err = l.NewProducer(leat.WithLinger(time.Hour), leat.WithNonBlocking())
	require.NoError(t, err)
	p.Produce(t.Context(), small, nil)
	_, err = p.ProduceSync(t.Context(), large)
	require.ErrorIs(t, err, leat.ErrBufferFull)

	p, err = l.NewProducer(leat.WithBufferBytes(2 << 20))
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), large)
	require.ErrorAs(t, err, new(*leat.RecordTooLargeError))
}

// The derived limits of a listener must be valid together with any one that is set.
func TestMemoryBudgetFitsKafkaLimits(t *testing.T) {
	t.Parallel()
	l := fixture.Open(t, leat.Config{InMemory: true, MemoryBudget: 16 << 20})
	for _, limits := range []leat.KafkaLimits{{}, {RequestBytes: 200 << 20}, {FetchBytes: 200 << 20}, {MemoryBytes: 30 << 20}, {MemoryBytesPerAddr: 200 << 20}} {
		client := fixture.NewKafkaClient(t, leattest.ServeKafka(t, l, leat.WithKafkaLimits(limits)))
		require.NoError(t, client.Ping(fixture.Context(t)), "%+v", limits)
	}
}

func TestIdleLogEmptiesCaches(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int64{0, 32 << 20} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			l := fixture.Open(t, leat.Config{InMemory: true, CacheBytes: cacheBytes, MemTableBytes: 1 << 20})
			fixture.CreateTopic(t, l, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
			rows, err := l.Table(ctx, "rows")
			require.NoError(t, err)
			put := func(i int) {
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Put(rows, fmt.Append(nil, i), make([]byte, 10<<10)) }))
			}
			check := func(n int) {
				for i := range n {
					row, ok, err := rows.Get(ctx, fmt.Append(nil, i))
					require.NoError(t, err)
					require.True(t, ok, i)
					require.Len(t, row.Value, 10<<10)
				}
			}
			const n = 120 // more than a memtable holds
			for i := range n {
				put(i)
				time.Sleep(time.Second)
				check(i + 1)
			}
			busy := l.Metrics().Storage
			require.Greater(t, busy.TailCacheBytes, int64(n*10<<10))
			require.Greater(t, busy.CacheBytes, int64(512<<10))

			time.Sleep(3 * memory.IdleTime)
			idle := l.Metrics().Storage
			require.Zero(t, idle.TailCacheBytes)
			require.Equal(t, cacheBytes != 0, idle.CacheBytes > 256<<10)
			put(n)
			check(n + 1)
			require.Len(t, fixture.CommittedValues(t, l, "rows"), n+1)
		})
	}
}

func TestIdleLogFlushesWaitingMemTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{InMemory: true})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		value := make([]byte, 5000)
		for range 500 {
			rand.Read(value)
			fixture.Produce(t, l, "t", 0, string(value))
		}
		busy := l.Metrics().Storage.MemTableBytes
		require.Greater(t, busy, int64(3<<20))
		time.Sleep(3 * memory.IdleTime)
		require.LessOrEqual(t, l.Metrics().Storage.MemTableBytes, int64(2<<20))
		require.Len(t, fixture.CommittedValues(t, l, "t"), 500)
	})
}
