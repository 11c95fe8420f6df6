package table

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// beginKafkaTransaction writes a=100 to the table in a transaction that stays open.
func beginKafkaTransaction(t *testing.T, addr, topic string) *kgo.Client {
	t.Helper()
	cl := kafkatest.Client(t, addr, kgo.TransactionalID(topic))
	require.NoError(t, cl.BeginTransaction())
	require.NoError(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: []byte("a"), Value: []byte("100")}).FirstErr())
	return cl
}

func TestUpdateWaitsForOpenTransaction(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	addr := leattest.ServeKafka(t, fixture.Server(l))
	a, b := []byte("a"), []byte("b")
	cases := map[string]struct {
		fn                 func(tx *leat.Tx, table *leat.Table) error
		committed, aborted []string
	}{
		"modify": {func(tx *leat.Tx, table *leat.Table) error {
			v, _, _ := tx.Get(table, a)
			return tx.Put(table, a, append(v, '+'))
		}, []string{"a=100+"}, []string{"a=1+"}},
		"read": {func(tx *leat.Tx, table *leat.Table) error {
			v, _, _ := tx.Get(table, a)
			return tx.Put(table, b, v)
		}, []string{"a=100", "b=100"}, []string{"a=1", "b=1"}},
		"write": {func(tx *leat.Tx, table *leat.Table) error {
			v, _, _ := tx.Get(table, b)
			return tx.Put(table, a, v)
		}, []string{"a="}, []string{"a="}},
		"range": {func(tx *leat.Tx, table *leat.Table) error {
			var v []byte
			for r := range tx.Scan(table, leat.KeyRange{}) {
				v = r.Value
			}
			return tx.Put(table, b, v)
		}, []string{"a=100", "b=100"}, []string{"a=1", "b=1"}},
	}
	for name, c := range cases {
		for _, process := range []bool{false, true} {
			for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
				topic := fmt.Sprint(name, "-", process, "-", commit)
				t.Run(topic, func(t *testing.T) {
					t.Parallel()
					ctx, cancel := context.WithCancel(kafkatest.Context(t))
					defer cancel()
					table := mustTable(t, l, topic, 1)
					put(t, l, table, "a=1")
					input := fixture.CreateTopic(t, l, topic+"-in", leat.TopicConfig{}).Name()
					output := fixture.CreateTopic(t, l, topic+"-out", leat.TopicConfig{}).Name()
					require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: input}) }))
					cl := beginKafkaTransaction(t, addr, topic)

					var runs atomic.Int32
					retried, done := make(chan struct{}), make(chan error, 1)
					fn := func(tx *leat.Tx) error {
						if runs.Add(1) == 2 {
							close(retried)
						}
						if err := c.fn(tx, table); err != nil {
							return err
						}
						return tx.Produce(leat.Record{Topic: output})
					}
					go func() {
						if process {
							done <- l.Process(ctx, topic, []string{input}, func(tx *leat.Tx, _ leat.Record) error { return fn(tx) })
						} else {
							done <- l.Update(ctx, fn)
						}
					}()
					select {
					case <-retried:
					case <-ctx.Done():
						t.Fatal("the update ignored the open transaction")
					}
					require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { // other rows are not blocked
						_, _, err := tx.Get(table, []byte("c"))
						require.NoError(t, err)
						return tx.Delete(table, []byte("c"))
					}))
					require.NoError(t, cl.EndTransaction(ctx, commit))

					stored, err := l.NewConsumer(leat.Assign(output))
					require.NoError(t, err)
					_, err = stored.Poll(ctx, 1)
					require.NoError(t, err)
					want := c.aborted
					if commit {
						want = c.committed
					}
					require.Equal(t, want, rows(t, table.Scan(ctx, leat.KeyRange{})))
					if process {
						cancel()
						require.ErrorIs(t, <-done, context.Canceled)
					} else {
						require.NoError(t, <-done)
					}
				})
			}
		}
	}
}

func TestUpdateBlockedByTransactionEnds(t *testing.T) {
	for _, want := range []error{context.Canceled, leat.ErrClosed} {
		l := fixture.Open(t, leat.Config{})
		table := mustTable(t, l, "t", 1)
		beginKafkaTransaction(t, leattest.ServeKafka(t, fixture.Server(l)), "t")
		ctx, cancel := context.WithCancel(kafkatest.Context(t))
		closed, runs := make(chan error, 1), 0
		err := l.Update(ctx, func(tx *leat.Tx) error {
			if runs++; runs == 2 && want == leat.ErrClosed {
				go func() { closed <- l.Close() }()
			} else if runs == 2 {
				cancel()
				closed <- nil
			}
			v, _, err := tx.Get(table, []byte("a"))
			if err != nil {
				return err
			}
			return tx.Put(table, []byte("a"), v)
		})
		cancel()
		require.ErrorIs(t, err, want)
		require.NoError(t, <-closed)
	}
}

func TestUpdateNamesDeletedTable(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := kafkatest.Context(t)
	fixture.CreateTopic(t, l, "other", leat.TopicConfig{})
	fixture.CreateTopic(t, l, "input", leat.TopicConfig{})
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "input"}) }))
	for _, c := range []struct{ ranged, process, writes bool }{
		{false, false, true}, {true, false, true}, {false, true, true}, {true, true, true}, {false, true, false}, {true, true, false},
	} {
		table := mustTable(t, l, "prices", 2)
		fn := func(tx *leat.Tx) error {
			if c.ranged {
				rows(t, tx.Scan(table, leat.KeyRange{}))
			} else if _, _, err := tx.Get(table, []byte("a")); err != nil {
				return err
			}
			if err := l.DeleteTopic(ctx, "prices"); err != nil || !c.writes {
				return err
			}
			return tx.Produce(leat.Record{Topic: "other"})
		}
		var err error
		if c.process {
			err = l.Process(ctx, "g", []string{"input"}, func(tx *leat.Tx, _ leat.Record) error { return fn(tx) })
		} else {
			err = l.Update(ctx, fn)
		}
		require.ErrorIs(t, err, leat.ErrTopicDeleted, "%+v", c)
		require.ErrorContains(t, err, `"prices"`, "%+v", c)
		require.NotContains(t, err.Error(), `"other"`, "%+v", c)
	}
}

// placementWriters returns every way in which a client can choose the partition of a record.
func placementWriters(t *testing.T, l *leat.Log) map[string]func(r leat.Record) error {
	addr, ctx := leattest.ServeKafka(t, fixture.Server(l)), kafkatest.Context(t)
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	send := func(cl *kgo.Client, r leat.Record) error {
		err := cl.ProduceSync(ctx, &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: r.Key, Value: r.Value}).FirstErr()
		if err != nil {
			require.ErrorIs(t, err, kerr.InvalidRecord)
		}
		return err
	}
	manual := kgo.RecordPartitioner(kgo.ManualPartitioner())
	plain := kafkatest.Client(t, addr, manual, kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0))
	return map[string]func(r leat.Record) error{
		"library": func(r leat.Record) error {
			_, err := p.ProduceSync(ctx, r)
			if err != nil {
				require.ErrorIs(t, err, leat.ErrInvalidRecord)
				require.ErrorContains(t, err, "murmur2")
			}
			return err
		},
		"kafka": func(r leat.Record) error { return send(plain, r) },
		"transaction": func(r leat.Record) error {
			cl := kafkatest.Client(t, addr, manual, kgo.TransactionalID("placement"), kgo.ProducerLinger(0))
			require.NoError(t, cl.BeginTransaction())
			if err := send(cl, r); err != nil {
				return err
			}
			return cl.EndTransaction(ctx, kgo.TryCommit)
		},
	}
}

func TestTableRejectsMisplacedKeys(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	for name, write := range placementWriters(t, l) {
		table := mustTable(t, l, name, 3)
		for _, key := range []string{"", "alice"} {
			for _, value := range [][]byte{nil, []byte("1")} {
				for n := range int32(3) {
					r := leat.Record{Topic: name, Partition: n, Key: []byte(key), Value: value}
					require.Equal(t, n == leat.KeyPartitioner(&r, 3), write(r) == nil, "%s: %+v", name, r)
				}
			}
		}
		require.Equal(t, []string{"=1", "alice=1"}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
	}
}

// appendRow stores key=old in a partition, without the checks of producers.
func appendRow(t *testing.T, p *store.Partition, l *leat.Log, key string) error {
	batch := batchtest.New(t, recordbatch.FinishOptions{ProducerID: -1}, func(b *recordbatch.Builder) error {
		return b.Append(1, []byte(key), []byte("old"), nil)
	})
	h, err := recordbatch.ParseHeader(batch)
	require.NoError(t, err)
	a := &storetype.Append{Partition: p, Batch: batch, Header: h}
	require.NoError(t, fixture.Store(l).Append([]*storetype.Append{a}, storetype.AppendHooks{}))
	return a.Err
}

func TestTableDeletesMisplacedRows(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := t.Context()
	const key = "z"
	home := recordbatch.KeyPartition([]byte(key), 3)
	legacy := func(name string) *leat.Table {
		// Like the tables of earlier releases, one that was not created as such is not known to be free of misplaced rows.
		fixture.CreateTopic(t, l, name, leat.TopicConfig{Partitions: 3, CleanupPolicy: leat.Compact})
		require.NoError(t, l.AlterTopic(ctx, name, func(c *leat.TopicConfig) { c.Table = true }))
		table, err := l.Table(ctx, name)
		require.NoError(t, err)
		put(t, l, table, key+"=new", "a=", "b=")
		for _, n := range []int32{(home + 1) % 3, (home + 2) % 3} {
			p := fixture.StoredPartition(t, l, name, n)
			require.ErrorIs(t, appendRow(t, p, l, key), recordbatch.ErrInvalidRecord, "a batch that was in flight")
			p.SetPlacement(recordbatch.Placement{})
			require.NoError(t, appendRow(t, p, l, key))
		}
		return table
	}
	table := legacy("delete")
	put(t, l, table, key)
	require.Empty(t, rows(t, table.Scan(ctx, leat.KeyRange{From: []byte(key)})))
	for name, write := range placementWriters(t, l) {
		table := legacy(name)
		require.NoError(t, l.AlterTopic(ctx, name, func(c *leat.TopicConfig) { c.SegmentBytes = 1 << 20 }))
		for _, n := range []int32{(home + 1) % 3, (home + 2) % 3} {
			require.NoError(t, write(leat.Record{Topic: name, Partition: n, Key: []byte(key)}))
		}
		require.Eventually(t, func() bool { // a transaction's marker follows its response
			return slices.Equal([]string{key + "=new"}, rows(t, table.Scan(ctx, leat.KeyRange{From: []byte(key)})))
		}, time.Minute, time.Millisecond, name)
	}
}

// Open searches the tables of earlier releases for misplaced rows, and must not excuse one that has any.
func TestDeleteFindsMisplacedRowAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, disk := t.Context(), faultdisk.New(1)
		open := func() *leat.Log { return fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: disk.FS()})) }
		l := open()
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact})
		require.NoError(t, l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.Table = true }))
		p := fixture.StoredPartition(t, l, "t", 1-recordbatch.KeyPartition([]byte("z"), 2))
		p.SetPlacement(recordbatch.Placement{})
		require.NoError(t, appendRow(t, p, l, "z"))
		require.NoError(t, fixture.Close(l))

		l = open()
		synctest.Wait()
		table, err := l.Table(ctx, "t")
		require.NoError(t, err)
		require.Len(t, rows(t, table.Scan(ctx, leat.KeyRange{})), 1)
		put(t, l, table, "z")
		require.Empty(t, rows(t, table.Scan(ctx, leat.KeyRange{})))
	})
}

func TestTopicWithMisplacedKeyCannotBecomeTable(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx, addr := kafkatest.Context(t), leattest.ServeKafka(t, fixture.Server(l))
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	key := []byte("a")
	wrong := 1 - recordbatch.KeyPartition(key, 2)
	write := func(topic string, partition int32, key, value []byte) {
		_, err := p.ProduceSync(ctx, leat.Record{Topic: topic, Partition: partition, Key: key, Value: value})
		require.NoError(t, err)
	}
	// Each case misplaces a key and returns a function that removes it.
	for name, misplace := range map[string]func(topic string) (repair func()){
		"partitioner": func(topic string) func() {
			require.NoError(t, l.AddPartitions(ctx, topic, 2))
			write(topic, wrong, key, key)
			return func() { write(topic, wrong, key, nil) }
		},
		"added-partitions": func(topic string) func() {
			key := []byte("a")
			for recordbatch.KeyPartition(key, 2) == 0 {
				key = append(key, 'a')
			}
			write(topic, 0, key, key)
			require.NoError(t, l.AlterTopic(ctx, topic, func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete }))
			require.NoError(t, l.AddPartitions(ctx, topic, 2))
			return func() { write(topic, 0, key, nil) }
		},
		"open-transaction": func(topic string) func() {
			require.NoError(t, l.AddPartitions(ctx, topic, 2))
			cl := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(topic))
			require.NoError(t, cl.BeginTransaction())
			require.NoError(t, cl.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: wrong, Key: key, Value: key}).FirstErr())
			return func() { require.NoError(t, cl.EndTransaction(ctx, kgo.TryAbort)) }
		},
	} {
		topic := fixture.CreateTopic(t, l, name, leat.TopicConfig{CleanupPolicy: leat.Compact})
		repair := misplace(name)
		convert := func() error {
			return l.AlterTopic(ctx, name, func(c *leat.TopicConfig) { c.Table, c.CleanupPolicy = true, leat.Compact })
		}
		err := convert()
		require.ErrorIs(t, err, leat.ErrInvalidConfig, name)
		require.ErrorContains(t, err, "murmur2", name)
		require.False(t, topic.Config().Table)
		write(name, wrong, key, key) // it is still an ordinary topic
		write(name, wrong, key, nil)
		repair()
		require.Eventually(t, func() bool { return convert() == nil }, time.Minute, time.Millisecond, name)
		require.ErrorIs(t, l.AddPartitions(ctx, name, 3), leat.ErrInvalidConfig)
	}
}

func TestWatchBehindDeleteRecords(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := kafkatest.Context(t)
	table := mustTable(t, l, "t", 1)
	put(t, l, table, "a=1")
	next, stop := iter.Pull2(fixture.ChangedRows(ctx, table, leat.KeyRange{}))
	defer stop()
	_, err, _ := next()
	require.NoError(t, err)
	put(t, l, table, "a")
	put(t, l, table, "b=1")
	p, err := table.Topic().Partition(0)
	require.NoError(t, err)
	require.NoError(t, p.DeleteRecords(ctx, 2))
	_, err, _ = next()
	require.ErrorIs(t, err, leat.ErrWatchBehind)
}

// Whatever compaction does to the changes that a Watch has not read, the Watch converges or fails.
func TestWatchBehindCompaction(t *testing.T) {
	for _, c := range []struct {
		changes     string // one update each
		compactions int    // the second removes tombstones
		behind      bool
	}{
		{"a c=1", 2, true},
		{"c=1 a", 2, true},
		{"a", 2, true},
		{"c=1,a,d=1", 2, true},
		{"a c=1", 1, false},
		{"a a=2 c=1", 2, false},
		{"a=2 a=3 c=1", 2, false},
	} {
		l := fixture.Open(t, leat.Config{TopicDefaults: leat.TopicConfig{DeleteRetention: leat.AtOnce}})
		ctx := kafkatest.Context(t)
		table := mustTable(t, l, "t", 1)
		put(t, l, table, "a=1", "gone") // a tombstone before the Watch starts does not matter
		next, stop := iter.Pull2(fixture.ChangedRows(ctx, table, leat.KeyRange{}))
		defer stop()
		_, err, _ := next()
		require.NoError(t, err)
		for _, update := range strings.Fields(c.changes) {
			put(t, l, table, strings.Split(update, ",")...)
		}
		for range c.compactions {
			time.Sleep(2 * time.Millisecond) // the delete horizon has a resolution of 1 ms
			_, err := table.Topic().Compact(ctx)
			require.NoError(t, err)
		}
		view := map[string]string{"a": "1"}
		for view["c"] == "" || c.behind {
			var r leat.Record
			if r, err, _ = next(); err != nil {
				break
			}
			if view[string(r.Key)] = string(r.Value); r.Value == nil {
				delete(view, string(r.Key))
			}
		}
		if c.behind {
			require.ErrorIs(t, err, leat.ErrWatchBehind, "%+v", c)
			continue
		}
		require.NoError(t, err, "%+v", c)
		var got []string
		for k, v := range view {
			got = append(got, k+"="+v)
		}
		require.ElementsMatch(t, rows(t, table.Scan(ctx, leat.KeyRange{})), got, "%+v", c)
	}
}

func TestTableReadsReturnCopies(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := kafkatest.Context(t)
	table := mustTable(t, l, "t", 1)
	good := []byte("good")
	write := func() {
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: "t", Key: good, Value: good, Headers: []leat.Header{{Key: "h", Value: good}}})
		}))
	}
	check := func(r leat.Record, err error) leat.Record {
		require.NoError(t, err)
		require.Equal(t, [][]byte{good, good, good}, [][]byte{r.Key, r.Value, r.Headers[0].Value})
		return r
	}
	overwrite := func(r leat.Record, err error) {
		check(r, err)
		clear(r.Key)
		clear(r.Value)
		clear(r.Headers[0].Value)
	}
	write()
	next, stop := iter.Pull2(fixture.ChangedRows(ctx, table, leat.KeyRange{}))
	defer stop()
	for range 3 { // a row, then changes
		r, err, _ := next()
		overwrite(r, err)
		r, _, err = table.Get(ctx, good)
		overwrite(r, err)
		for r, err := range table.Scan(ctx, leat.KeyRange{}) {
			overwrite(r, err)
		}
		write()
	}
	c, err := l.NewConsumer(leat.Assign("t"))
	require.NoError(t, err)
	for r, err := range c.RecordsToEnd(ctx) {
		check(r, err)
	}
}
