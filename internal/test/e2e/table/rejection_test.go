package table

import (
	"context"
	"iter"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestIgnoredWriteErrorFailsTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), fixture.New(t)
		floats := leat.JSONCodec[float64]()
		table, err := leat.OpenTable(ctx, l, "t", floats, floats, leat.TopicConfig{})
		require.NoError(t, err)
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		fixture.Produce(t, l, "in", 0, "x")
		for name, write := range map[string]func(*leat.Tx) error{
			"Produce":      func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in", Value: make([]byte, 2<<20)}) },
			"Put":          func(tx *leat.Tx) error { return tx.Put(table.Untyped(), nil, nil) },
			"PutWithTTL":   func(tx *leat.Tx) error { return tx.PutWithTTL(table.Untyped(), []byte("k"), nil, time.Hour) },
			"Delete":       func(tx *leat.Tx) error { return tx.Delete(nil, []byte("k")) },
			"Mark":         func(tx *leat.Tx) error { return tx.Mark(nil) },
			"ProduceTx":    func(tx *leat.Tx) error { return table.Topic().ProduceTx(tx, 1, math.NaN()) },
			"PutTx":        func(tx *leat.Tx) error { return table.PutTx(tx, 1, math.NaN()) },
			"PutWithTTLTx": func(tx *leat.Tx) error { return table.PutWithTTLTx(tx, 1, math.NaN(), time.Hour) },
			"DeleteTx":     func(tx *leat.Tx) error { return table.DeleteTx(tx, math.NaN()) },
		} {
			var rejected error
			fn := func(tx *leat.Tx) error {
				rejected = write(tx)
				return table.PutTx(tx, 2, 2)
			}
			err := l.Update(ctx, fn)
			require.Error(t, rejected, name)
			require.ErrorIs(t, err, rejected, name)

			err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return fn(tx) })
			require.ErrorAs(t, err, new(*leat.ProcessError), name)
			require.ErrorIs(t, err, rejected, name)
		}
		require.Empty(t, fixture.CommittedValues(t, l, "t"))
	})
}

func TestIgnoredReadErrorFailsTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), fixture.New(t)
		table := openNumbers(t, l)
		putRaw(t, l, "bad", "{")
		index := leat.NewIndex(table, "value", leat.FloatCodec[float64](), func(_ string, n float64) []float64 { return []float64{n} })
		floats, err := leat.OpenTable(ctx, l, "floats", leat.FloatCodec[float64](), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		fixture.Produce(t, l, "in", 0, "x")
		for name, read := range map[string]func(*leat.Tx) error{
			"Get":                func(tx *leat.Tx) error { return lastError(tx.Get(nil, nil)) },
			"GetMany":            func(tx *leat.Tx) error { return lastError(tx.GetMany(nil, nil)) },
			"GetRecord":          func(tx *leat.Tx) error { return lastError(tx.GetRecord(nil, nil)) },
			"Scan":               func(tx *leat.Tx) error { return scanPastErrors(tx.Scan(nil, leat.KeyRange{})) },
			"ExpectRow":          func(tx *leat.Tx) error { return tx.ExpectRow(table.Untyped(), []byte("bad"), leat.NoOffset) },
			"ExpectRow offset":   func(tx *leat.Tx) error { return tx.ExpectRow(table.Untyped(), []byte("bad"), -2) },
			"ExpectRowTx key":    func(tx *leat.Tx) error { return floats.ExpectRowTx(tx, math.NaN(), 0) },
			"GetTx":              func(tx *leat.Tx) error { return lastError(table.GetTx(tx, "bad")) },
			"GetTx key":          func(tx *leat.Tx) error { return lastError(floats.GetTx(tx, math.NaN())) },
			"GetManyTx":          func(tx *leat.Tx) error { return lastError(table.GetManyTx(tx, "a", "bad")) },
			"GetRecordTx":        func(tx *leat.Tx) error { return lastError(table.GetRecordTx(tx, "bad")) },
			"ScanTx":             func(tx *leat.Tx) error { return scanPastErrors(table.All().ScanTx(tx)) },
			"ScanTx bound":       func(tx *leat.Tx) error { return scanPastErrors(table.Prefix(1).ScanTx(tx)) },
			"index ScanTx":       func(tx *leat.Tx) error { return scanPastErrors(index.All().ScanTx(tx)) },
			"index ScanTx bound": func(tx *leat.Tx) error { return scanPastErrors(index.All().After("?").ScanTx(tx)) },
			"ExpectPartition":    func(tx *leat.Tx) error { return tx.ExpectPartition(leat.TopicPartition{Topic: "in"}, 7) },
			"Ack":                func(tx *leat.Tx) error { return tx.Ack(new(leat.Job)) },
		} {
			var failed error
			fn := func(tx *leat.Tx) error {
				failed = read(tx)
				return floats.PutTx(tx, 1, "written")
			}
			err := l.Update(ctx, fn)
			require.Error(t, failed, name)
			require.EqualError(t, err, failed.Error(), name)

			err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return fn(tx) })
			require.ErrorContains(t, err, failed.Error(), name)
		}
		require.Empty(t, fixture.CommittedValues(t, l, "floats"))

		require.NoError(t, l.View(ctx, func(tx *leat.Tx) error {
			require.Error(t, scanPastErrors(table.All().ScanTx(tx)))
			return nil
		}))
	})
}

func lastError[A, B any](_ A, _ B, err error) error { return err }

// scanPastErrors runs a scan to its end, and returns its last error.
func scanPastErrors[T any](rows iter.Seq2[T, error]) (last error) {
	for _, err := range rows {
		if err != nil {
			last = err
		}
	}
	return last
}

func TestGrownTopicIsCompactedOnlyWhileEmpty(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		setPolicy := func(n int, policy leat.CleanupPolicy) error {
			return x.node(n).AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.CleanupPolicy = policy })
		}
		x.createTopic(leat.TopicConfig{})
		require.NoError(t, x.node(0).AddPartitions(x.ctx, "t", 2))
		producer, err := x.node(0).NewProducer()
		require.NoError(t, err)
		stored, err := producer.ProduceSync(x.ctx, leat.Record{Topic: "t", Key: []byte("a"), Value: []byte("v")})
		require.NoError(t, err)
		require.NoError(t, producer.Close())
		require.NoError(t, setPolicy(0, leat.Compact), "it grew while it was empty")

		require.NoError(t, setPolicy(0, leat.Delete))
		require.NoError(t, x.node(0).AddPartitions(x.ctx, "t", 3))
		require.NoError(t, setPolicy(0, leat.Delete), "which keeps the mark")
		x.restart(0)
		for n := range 3 {
			err := setPolicy(n, leat.Compact)
			require.ErrorAs(t, err, new(*leat.ConfigError))
			require.ErrorContains(t, err, "copy it to a new compacted topic")
		}
		replace := kmsg.NewPtrAlterConfigsRequest()
		replace.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "cleanup.policy", Value: new("compact,delete")}}}}
		resp, err := replace.RequestWith(x.ctx, x.transactional())
		require.NoError(t, err)
		require.Equal(t, kerr.InvalidConfig.Code, resp.Resources[0].ErrorCode)

		p, err := fixture.Topic(t, x.node(0), "t").Partition(stored[0].Partition)
		require.NoError(t, err)
		require.NoError(t, p.DeleteRecords(x.ctx, stored[0].Offset+1))
		require.NoError(t, setPolicy(0, leat.Compact), "it is empty again")
	})
}

func TestGrownTopicDoesNotInheritCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l := fixture.Open(t, leat.Config{Dir: dir})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		fixture.Produce(t, l, "t", 0, "x")
		require.NoError(t, l.AddPartitions(t.Context(), "t", 2))
		require.NoError(t, l.Close())
		l = fixture.Open(t, leat.Config{Dir: dir, TopicDefaults: leat.TopicConfig{CleanupPolicy: leat.Compact}})
		require.Equal(t, leat.Delete, fixture.Topic(t, l, "t").Config().CleanupPolicy)
	})
}

func TestCompactedTopicGrowsOnlyWhileEmpty(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact})
		require.NoError(t, x.node(0).AddPartitions(x.ctx, "t", 2))
		x.produceKeys("a")
		for n := range 3 {
			err := x.node(n).AddPartitions(x.ctx, "t", 3)
			require.ErrorAs(t, err, new(*leat.ConfigError))
			require.ErrorContains(t, err, "copy it to a new topic")
		}
	})
}

func TestChangesFailAfterDeleteRecords(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 1)
		x.produceKeys("a", "b", "c", "d")
		time.Sleep(time.Second)
		// ready returns a loop that has reached ChangeReady, and its position after a round trip through text.
		ready := func(n int, from leat.TablePosition) (func() (leat.Change, error, bool), leat.TablePosition) {
			ctx, cancel := context.WithTimeout(x.ctx, 30*time.Second)
			t.Cleanup(cancel)
			next, stop := iter.Pull2(x.table(n, "t").Changes(ctx, leat.KeyRange{}, from))
			t.Cleanup(stop)
			for {
				c, err, _ := next()
				require.NoError(t, err)
				if c.Kind == leat.ChangeReady {
					text, err := c.Position.MarshalText()
					require.NoError(t, err)
					require.NoError(t, from.UnmarshalText(text))
					return next, from
				}
			}
		}
		for n := range 3 {
			_, saved := ready(n, leat.TablePosition{})
			next, saved := ready(n, saved)
			x.deleteRecords(leat.Offset(n + 1))
			c, err, _ := next()
			for err == nil && c.Kind == leat.ChangeProgress {
				c, err, _ = next()
			}
			require.ErrorIs(t, err, leat.ErrWatchBehind, "a running loop")
			for _, err = range x.table(n, "t").Changes(x.ctx, leat.KeyRange{}, saved) {
				break
			}
			require.ErrorIs(t, err, leat.ErrWatchBehind, "a saved position")
		}
	})
}

func TestTableWithoutTTLRejectsExpiresAt(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 1)
		header := leat.ExpiresAt(time.Now())
		r := leat.Record{Topic: "t", Key: []byte("k"), Value: []byte("v"), Headers: []leat.Header{header}}
		require.ErrorIs(t, x.node(0).Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(r) }), leat.ErrInvalidConfig)
		p, err := x.node(0).NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(x.ctx, r)
		require.ErrorIs(t, err, leat.ErrInvalidConfig)
		require.NoError(t, p.Close())

		client := x.transactional()
		require.NoError(t, client.BeginTransaction())
		sent := client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: r.Key, Value: r.Value, Headers: []kgo.RecordHeader{{Key: header.Key, Value: header.Value}}})
		require.ErrorIs(t, sent.FirstErr(), kerr.InvalidRecord)
	})
}

func TestIndexRejectsCursorOfAnotherIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// declare returns the first cursor of an index in a new Log, and a function that tries a cursor.
		declare := func(name string, values leat.Codec[string]) (string, func(string) error) {
			table, err := leat.OpenTable(t.Context(), fixture.New(t), "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, table.Put(t.Context(), "k", "v"))
			all := leat.NewIndex(table, name, values, func(_, value string) []string { return []string{value} }).All()
			rows, err := all.Page(t.Context(), 1)
			require.NoError(t, err)
			return rows[0].Cursor, func(cursor string) error { return fixture.OnlyError(all.After(cursor).Page(t.Context(), 1)) }
		}
		_, after := declare("item", leat.StringCodec())
		same, _ := declare("item", leat.StringCodec())
		require.NoError(t, after(same))
		otherName, _ := declare("color", leat.StringCodec())
		otherShape, _ := declare("item", leat.JSONCodec[string]())
		const ofEarlierRelease = "dgABaw"
		for _, cursor := range []string{otherName, otherShape, ofEarlierRelease} {
			require.ErrorContains(t, after(cursor), "start again from the first page")
		}
	})
}
