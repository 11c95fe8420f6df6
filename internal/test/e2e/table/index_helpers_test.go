package table

import (
	"encoding/json"
	"fmt"
	"iter"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// doc is a row. Its tags are its values in the index byTag.
type doc struct {
	Tags    []string
	Version int
}

type (
	docs     = leat.TypedTable[string, doc]
	docIndex = leat.Index[string, doc, string]
	docRange = leat.IndexRange[string, doc, string]
	docRow   = leat.IndexRow[string, doc]
)

func tagged(tags ...string) doc { return doc{Tags: tags} }

func tagsOf(_ string, d doc) []string { return d.Tags }

var quiet = leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.DiscardHandler) })

func openDocs(t *testing.T, l *leat.Log, partitions int) *docs {
	t.Helper()
	table, err := leat.OpenTable(t.Context(), l, "docs", leat.StringCodec(), leat.JSONCodec[doc](),
		leat.TopicConfig{Partitions: partitions, RowTTL: time.Hour, DeleteRetention: leat.AtOnce})
	require.NoError(t, err)
	return table
}

func byTag(table *docs) *docIndex { return leat.NewIndex(table, "tag", leat.StringCodec(), tagsOf) }

// standalone runs a test in a bubble, with a table of one partition and its index.
func standalone(t *testing.T, test func(t *testing.T, l *leat.Log, table *docs, x *docIndex), options ...leattest.Option) {
	synctest.Test(t, func(t *testing.T) {
		l := leattest.New(t, append(options, quiet)...)
		table := openDocs(t, l, 1)
		test(t, l, table, byTag(table))
	})
}

// everywhere runs a test in a bubble with three Logs on the same data, in each kind of deployment.
func everywhere(t *testing.T, test func(t *testing.T, logs [3]*leat.Log)) {
	for name, open := range map[string]func(*testing.T) [3]*leat.Log{
		"standalone and dialed": func(t *testing.T) [3]*leat.Log {
			l := leattest.New(t, quiet)
			return [3]*leat.Log{leattest.Dial(t, l, quiet), l, leattest.Dial(t, l, quiet)}
		},
		"cluster and dialed": func(t *testing.T) [3]*leat.Log {
			c := replicationtest.NewCluster(t, 3, quiet)
			c.SlowAll(replicationtest.Link{Latency: time.Millisecond, Jitter: time.Millisecond})
			return [3]*leat.Log{c.Node(1), c.Node(2), c.DialLog(quiet)}
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, open(t)) }) })
	}
}

// page returns the keys of all rows of a range.
func page(t *testing.T, r docRange) (keys []string) {
	t.Helper()
	rows, err := r.Page(t.Context(), 1<<20)
	require.NoError(t, err)
	for _, row := range rows {
		keys = append(keys, row.Key)
	}
	return keys
}

// collect returns the keys of an iteration's rows.
func collect(rows iter.Seq2[docRow, error]) (keys []string, _ error) {
	for row, err := range rows {
		if err != nil {
			return nil, err
		}
		keys = append(keys, row.Key)
	}
	return keys, nil
}

// putMany writes the rows prefix0, prefix1 and so on in one transaction.
func putMany(t *testing.T, l *leat.Log, table *docs, prefix string, n int, d doc) {
	t.Helper()
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		for i := range n {
			if err := table.PutTx(tx, fmt.Sprint(prefix, i), d); err != nil {
				return err
			}
		}
		return nil
	}))
}

func compact(t *testing.T, table *docs) {
	t.Helper()
	_, err := table.Untyped().Topic().Compact(t.Context())
	require.NoError(t, err)
}

// kafkaWriter is a transactional Kafka client.
type kafkaWriter struct {
	*kgo.Client
	t *testing.T
}

func newKafkaWriter(t *testing.T, options ...kgo.Opt) kafkaWriter {
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.TransactionalID("writer")}, options...)...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return kafkaWriter{client, t}
}

func kafkaOf(t *testing.T, l *leat.Log) []kgo.Opt {
	addr, dial := leattest.ServeKafkaInMemory(t, l)
	return []kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(dial)}
}

// begin writes a row in a new transaction, which stays open.
func (w kafkaWriter) begin(key string, d doc) {
	value, err := json.Marshal(d)
	require.NoError(w.t, err)
	require.NoError(w.t, w.BeginTransaction())
	require.NoError(w.t, w.ProduceSync(w.t.Context(), &kgo.Record{Topic: "docs", Key: []byte(key), Value: value}).FirstErr())
}
