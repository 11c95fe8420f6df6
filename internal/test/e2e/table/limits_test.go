package table

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// onEachLog runs fn on a standalone Log, on a cluster node, and on a Log that has dialed each.
func onEachLog(t *testing.T, fn func(t *testing.T, l *leat.Log)) {
	for name, open := range map[string]func(t *testing.T) *leat.Log{
		"standalone":     func(t *testing.T) *leat.Log { return leattest.New(t) },
		"dialed":         func(t *testing.T) *leat.Log { return leattest.Dial(t, leattest.New(t)) },
		"cluster":        func(t *testing.T) *leat.Log { return replicationtest.NewCluster(t, 3).Node(1) },
		"dialed cluster": func(t *testing.T) *leat.Log { return replicationtest.NewCluster(t, 3).DialLog() },
	} {
		t.Run(name, func(t *testing.T) {
			testenv.GateRuns(t, "standalone", "dialed", "cluster")
			synctest.Test(t, func(t *testing.T) { fn(t, open(t)) })
		})
	}
}

func TestTransactionRejectsRecordBeyondLimit(t *testing.T) {
	onEachLog(t, func(t *testing.T, l *leat.Log) {
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{MaxMessageBytes: 4 << 20})
		most := slices.Repeat([]leat.Record{{Topic: "t"}}, 100_000)
		err := l.Update(t.Context(), func(tx *leat.Tx) error {
			require.NoError(t, tx.Produce(most...))
			err := tx.Produce(most[0])
			require.ErrorContains(t, err, "limit of 100000 records")
			return err
		})
		require.ErrorAs(t, err, new(*leat.TxTooLargeError))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(most...) }))
		require.EqualValues(t, len(most), fixture.Bounds(t, topic, 0)[1])
	})
}

// A commit cannot carry such a read set. The transaction depends on whole partitions instead.
func TestTransactionReadsAnyAmount(t *testing.T) {
	const reads = 140
	key := func(i int) string { return fmt.Sprintf("%03d", i) + strings.Repeat("k", 256<<10) }
	for name, read := range map[string]func(*testing.T, *leat.Tx, *leat.TypedTable[string, string], string) bool{
		"Get": func(t *testing.T, tx *leat.Tx, table *leat.TypedTable[string, string], key string) bool {
			_, ok, err := table.GetTx(tx, key)
			require.NoError(t, err)
			return ok
		},
		"Scan": func(t *testing.T, tx *leat.Tx, table *leat.TypedTable[string, string], key string) bool {
			return len(keysOf(t, table.All().From(key).To(key+"z").ScanTx(tx))) > 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEachLog(t, func(t *testing.T, l *leat.Log) {
				ctx := t.Context()
				table, err := leat.OpenTable(ctx, l, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 2})
				require.NoError(t, err)
				runs := 0
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
					if runs++; runs > 1 {
						return table.PutTx(tx, "found", fmt.Sprint(read(t, tx, table, key(reads-1))))
					}
					for i := range reads {
						require.False(t, read(t, tx, table, key(i)))
					}
					_, err := table.Topic().Produce(ctx, key(reads-1), "") // beyond the reads that are tracked individually
					require.NoError(t, err)
					return table.PutTx(tx, "found", "false")
				}))
				found, _, err := table.Get(ctx, "found")
				require.NoError(t, err)
				require.Equal(t, "true", found)
			})
		})
	}
}

func TestPartitionsOfLogAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), fixture.New(t)
		create := func(name string, partitions int) error {
			return fixture.OnlyError(l.CreateTopic(ctx, name, leat.TopicConfig{Partitions: partitions}))
		}
		require.NoError(t, create("a", 100_000))
		require.NoError(t, create("b", 99_990))
		require.NoError(t, create("c", 5))
		for _, err := range []error{create("d", 6), l.AddPartitions(ctx, "c", 11)} {
			require.ErrorAs(t, err, new(*leat.ConfigError))
			require.ErrorContains(t, err, "200001 partitions, and the limit is 200000")
		}
		require.ErrorIs(t, create("a", 6), leat.ErrTopicExists)
		require.NoError(t, l.AddPartitions(ctx, "c", 10))
		require.NoError(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "c"}: {}}), "an internal topic is created")
		require.NoError(t, l.DeleteTopic(ctx, "b"))
		require.NoError(t, create("d", 6))
	})
}

func TestGroupsOfLogAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, share = 1000, 200
		ctx, l := t.Context(), fixture.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = partitions }))
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		// "Aa" and "BB" have the same hash, so all these groups share a partition of __consumer_offsets.
		name := func(i int) string { return strings.NewReplacer("0", "Aa", "1", "BB").Replace(fmt.Sprintf("%08b", i)) }
		commit := func(i int) error {
			return l.SetGroupOffsets(ctx, name(i), map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}})
		}
		for i := range share {
			require.NoError(t, commit(i))
		}
		for _, err := range []error{
			commit(share),
			fixture.OnlyError(l.JoinGroup(ctx, name(share), []string{"t"})),
			fixture.OnlyError(l.NewWorker(ctx, name(share), []string{"t"})),
		} {
			require.ErrorIs(t, err, leat.ErrGroupFull)
			require.ErrorContains(t, err, "limit of 200000")
		}
		require.NoError(t, commit(0))
		require.NoError(t, l.DeleteGroup(ctx, name(0)))
		require.NoError(t, commit(share))
	})
}

// BenchmarkMemoryOfObjects measures the figures of "Memory outside the budget" in docs/reference/capacity.md.
func BenchmarkMemoryOfObjects(b *testing.B) {
	const n = 2000
	ctx := b.Context()
	inUse := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc + m.StackInuse)
	}
	topics := func(count int) func(*leat.Log, int) error {
		return func(l *leat.Log, i int) error {
			return fixture.OnlyError(l.CreateTopic(ctx, fmt.Sprint("t", i), leat.TopicConfig{Partitions: count}))
		}
	}
	queues := func(topic string) func(*leat.Log, int) error {
		return func(l *leat.Log, i int) error {
			w, err := l.NewWorker(ctx, fmt.Sprint("q", i), []string{topic})
			if err != nil {
				return err
			}
			return errors.Join(fixture.OnlyError(w.Take(ctx, 1)), w.Close())
		}
	}
	groups := func(partitions int32) func(*leat.Log, int) error {
		return func(l *leat.Log, i int) error {
			offsets := make(map[leat.TopicPartition]leat.OffsetAndMetadata)
			for p := range partitions {
				offsets[leat.TopicPartition{Topic: "ten", Partition: p}] = leat.OffsetAndMetadata{}
			}
			return l.SetGroupOffsets(ctx, fmt.Sprint("g", i), offsets)
		}
	}
	written := func(l *leat.Log, i int) error {
		return errors.Join(topics(10)(l, i), l.Update(ctx, func(tx *leat.Tx) (err error) {
			for key := range 50 {
				err = errors.Join(err, tx.Produce(leat.Record{Topic: fmt.Sprint("t", i), Key: []byte{byte(key)}}))
			}
			return err
		}))
	}
	for name, create := range map[string]func(*leat.Log, int) error{
		"topic/partitions=1": topics(1), "topic/partitions=10": topics(10), "topic/written=10": written,
		"group/offsets=1": groups(1), "group/offsets=10": groups(10), "queue/partitions=1": queues("one"), "queue/partitions=10": queues("ten"),
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				l := fixture.Open(b, leat.Config{Dir: b.TempDir(), MemoryBudget: 16 << 20, CacheBytes: 1, TailCacheBytes: 1})
				for topic, partitions := range map[string]int{"one": 1, "ten": 10} {
					fixture.CreateTopic(b, l, topic, leat.TopicConfig{Partitions: partitions})
					fixture.Produce(b, l, topic, 0, "job")
				}
				var before float64
				for i := range 2 * n {
					if i == n { // the first half has paid the fixed costs
						before = inUse()
					}
					require.NoError(b, create(l, i))
				}
				b.ReportMetric((inUse()-before)/n, "B/object")
				require.NoError(b, l.Close())
			}
		})
	}
}
