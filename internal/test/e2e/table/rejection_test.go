package table

import (
	"context"
	"iter"
	"math"
	"math/big"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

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

func TestJSONCodecRejectsStructWithoutExportedFields(t *testing.T) {
	type hidden struct{ _ int }
	type node struct {
		sync.Mutex
		Next    *node
		Skipped hidden `json:"-"`
	}
	type embedded struct{ Name string }
	for name, err := range map[string]error{
		"struct":                   jsonError[hidden](),
		"pointer":                  jsonError[*hidden](),
		"slice":                    jsonError[[]hidden](),
		"map":                      jsonError[map[string][2]*hidden](),
		"field":                    jsonError[struct{ Total hidden }](),
		"embedded":                 jsonError[struct{ hidden }](),
		"method of a pointer only": jsonError[big.Int](),
	} {
		require.ErrorIs(t, err, leat.ErrInvalidConfig, name)
	}
	for name, err := range map[string]error{
		"set":                 jsonError[map[string]struct{}](),
		"encodes itself":      jsonError[time.Time](),
		"method of a pointer": jsonError[*big.Int](),
		"addressable":         jsonError[[]big.Int](),
		"recursive":           jsonError[*node](),
		"promoted field":      jsonError[struct{ embedded }](),
		"interface":           jsonError[any](),
	} {
		require.NoError(t, err, name)
	}
}

func jsonError[T any]() error { return fixture.OnlyError(leat.JSONCodec[T]().Encode(*new(T))) }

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
