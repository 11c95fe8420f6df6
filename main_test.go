package leat

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
)

// openTest opens a Log that is closed when the test ends. It is in memory unless cfg names a
// directory or a file system.
func openTest(t testing.TB, cfg Config) *Log {
	t.Helper()
	if cfg.Dir == "" && seam.Of(&cfg).FS == nil {
		cfg.InMemory = true
	}
	l, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func storeOf(l *Log) *store.Store { return instanceOf(l).store }

func mustTopic(t testing.TB, l *Log, name string, cfg TopicConfig) *Topic {
	t.Helper()
	topic, err := l.CreateTopic(t.Context(), name, cfg)
	require.NoError(t, err)
	return topic
}

// produceTo stores values in one partition, each call a batch of its own.
func produceTo(t testing.TB, l *Log, topic string, partition int32, values ...string) {
	t.Helper()
	p, err := l.NewProducer(WithPartitioner(ManualPartitioner))
	require.NoError(t, err)
	rs := make([]Record, len(values))
	for i, v := range values {
		rs[i] = Record{Topic: topic, Partition: partition, Value: []byte(v)}
	}
	_, err = p.ProduceSync(context.Background(), rs...)
	require.NoError(t, err)
	require.NoError(t, p.Close())
}

func mustTable(t testing.TB, l *Log, name string, partitions int) *Table {
	t.Helper()
	mustTopic(t, l, name, TopicConfig{Partitions: partitions, CleanupPolicy: Compact, Table: true})
	table, err := l.Table(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, name, table.Topic().Name())
	return table
}

// rows returns "key=value" for each record, in order.
func rows(t testing.TB, seq iter.Seq2[Record, error]) []string {
	t.Helper()
	out := []string{}
	for r, err := range seq {
		require.NoError(t, err)
		out = append(out, fmt.Sprintf("%s=%s", r.Key, r.Value))
	}
	return out
}

// put applies changes to a table: "key=value" sets a row, and "key" deletes it.
func put(t testing.TB, l *Log, table *Table, changes ...string) {
	t.Helper()
	require.NoError(t, l.Update(t.Context(), func(tx *Tx) error {
		for _, c := range changes {
			key, value, ok := strings.Cut(c, "=")
			if !ok {
				require.NoError(t, tx.Delete(table, []byte(key)))
				continue
			}
			require.NoError(t, tx.Put(table, []byte(key), []byte(value)))
		}
		return nil
	}))
}

func numbers(n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = strconv.Itoa(i)
	}
	slices.Sort(out)
	return out
}

func TestMain(m *testing.M) { testenv.Main(m) }
