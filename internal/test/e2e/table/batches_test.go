package table

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func openCounts(t *testing.T, l *leat.Log, name string) *leat.TypedTable[string, int] {
	table, err := leat.OpenTable(t.Context(), l, name, leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{Partitions: 3, RowTTL: time.Hour})
	require.NoError(t, err)
	return table
}

func TestGetMany(t *testing.T) { synctest.Test(t, testGetMany) }

func testGetMany(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), t.Context()
	table := openCounts(t, l, "t")
	synctest.Wait() // the first sweep would delete the expired row, and cause a further conflict
	require.NoError(t, table.PutAll(ctx, maps.All(map[string]int{"": 0, "a": 1, "b": 2})))
	require.NoError(t, fixture.OnlyError(table.Topic().Produce(ctx, "expired", 3, leat.ExpiresAt(time.Unix(1, 0)))))
	keys := []string{"b", "new", "", "expired", "b", "a"}
	values, found, err := table.GetMany(ctx, keys...)
	require.NoError(t, err)
	require.Equal(t, []int{2, 0, 0, 0, 2, 1}, values)
	require.Equal(t, []bool{true, false, true, false, true, true}, found)

	runs := 0
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		require.NoError(t, errors.Join(table.PutTx(tx, "new", 4), table.DeleteTx(tx, "a")))
		values, found, err = table.GetManyTx(tx, keys...)
		if runs++; runs == 1 {
			require.NoError(t, table.PutAll(ctx, maps.All(map[string]int{"b": 5})))
		}
		return err
	}))
	require.Equal(t, 2, runs, "a row that was read has changed")
	require.Equal(t, []int{5, 4, 0, 0, 5, 0}, values)
	require.Equal(t, []bool{true, true, true, false, true, false}, found)

	raw, _, err := table.Untyped().GetMany(ctx, []byte("b"), []byte("b"))
	require.NoError(t, err)
	clear(raw[0].Value)
	require.NotEqual(t, raw[0].Value, raw[1].Value, "the caller owns the bytes of each")
	_, _, err = table.Untyped().GetMany(ctx, []byte("b"), nil)
	require.ErrorIs(t, err, leat.ErrInvalidRecord)
	values, _, err = table.GetMany(ctx)
	require.NoError(t, err)
	require.Empty(t, values)
}

func TestTablePages(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), t.Context()
	table := openCounts(t, l, "t")
	all := []string{"", "a", "a\x00", "ab", "b", "c", "\xff"}
	require.NoError(t, table.PutAll(ctx, func(yield func(string, int) bool) {
		_ = slices.ContainsFunc(all, func(key string) bool { return !yield(key, 0) })
	}))
	pages := func(r leat.TypedRange[string, int], cursor string, n int) (keys []string) {
		for {
			page, err := r.After(cursor).Page(ctx, n)
			require.NoError(t, err)
			for _, row := range page {
				keys, cursor = append(keys, row.Key), row.Cursor
			}
			if len(page) < n {
				return keys
			}
		}
	}
	reversed := slices.Clone(all)
	slices.Reverse(reversed)
	for n := 1; n <= len(all)+1; n++ {
		require.Equal(t, all, pages(table.All(), "", n))
		require.Equal(t, reversed, pages(table.All().Reverse(), "", n))
	}
	rows, err := table.All().Page(ctx, len(all))
	require.NoError(t, err)
	require.Equal(t, all[1:4], pages(table.Prefix("a"), rows[0].Cursor, 2), "a cursor only narrows the range")
	require.Equal(t, reversed[3:6], pages(table.Prefix("a").Reverse(), rows[6].Cursor, 2))
	require.Empty(t, pages(table.Prefix("a"), rows[5].Cursor, 2))

	require.ErrorIs(t, fixture.OnlyError(openCounts(t, l, "other").All().After(rows[0].Cursor).Page(ctx, 1)), leat.ErrInvalidConfig)
	require.ErrorIs(t, fixture.OnlyError(table.All().After("%").Page(ctx, 1)), leat.ErrInvalidConfig)
	require.ErrorIs(t, fixture.OnlyError(table.All().Page(ctx, 0)), leat.ErrInvalidConfig)

	put(t, l, table.Untyped(), "a=not a number")
	rows, err = table.All().Page(ctx, 2)
	require.ErrorAs(t, err, new(*leat.DecodeError))
	require.Equal(t, "a\x00", rows[1].Key)
}

func TestTypedBatches(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), t.Context()
	negative := errors.New("negative")
	values := leat.NewCodec(func(n int) ([]byte, error) {
		if n < 0 {
			return nil, negative
		}
		return make([]byte, n), nil
	}, func(b []byte) (int, error) { return len(b), nil })
	topic, err := leat.OpenTopic(ctx, l, "t", leat.IntCodec[int](), values, leat.TopicConfig{})
	require.NoError(t, err)
	type record = leat.TypedRecord[int, int]
	at, headers := time.UnixMilli(1e12), []leat.Header{{Key: "h", Value: []byte("v")}}

	require.ErrorIs(t, topic.ProduceAll(ctx, slices.All([]int{1, -1, 2})), negative)
	require.ErrorAs(t, topic.ProduceAll(ctx, slices.All([]int{2 << 20})), new(*leat.RecordTooLargeError))
	require.ErrorIs(t, fixture.OnlyError(topic.ProduceRecords(ctx, record{Value: 3}, record{Value: -1})), negative)
	stored, err := topic.ProduceRecords(ctx, record{Key: 1, Value: 4, Record: leat.Record{Timestamp: at, Headers: headers}}, record{Key: 2, Value: -1, Tombstone: true})
	require.NoError(t, err)
	require.Equal(t, leat.Offset(2), stored[1].Offset)
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		return topic.ProduceRecordsTx(tx, record{Key: 3, Value: 5, Record: leat.Record{Timestamp: at, Headers: headers}})
	}))

	var got []string
	for r, err := range topic.DecodeAll(fixture.NewConsumer(t, l, leat.Assign("t")).RecordsToEnd(ctx)) {
		require.NoError(t, err)
		got = append(got, fmt.Sprint(r.Key, r.Value, r.Tombstone, r.Timestamp.Equal(at), len(r.Headers)))
	}
	require.Equal(t, []string{"0 1 false false 0", "1 4 false true 1", "2 0 true false 0", "3 5 false true 1"}, got)
}

func TestTypedProduceTakesHeaders(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), t.Context()
	topic, err := leat.OpenTopic(ctx, l, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	headers := []leat.Header{leat.NotBefore(time.UnixMilli(4e12)), {Key: "trace", Value: []byte("7")}}

	require.NoError(t, fixture.OnlyError(topic.Produce(ctx, "k", "alone", headers...)))
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return topic.ProduceTx(tx, "k", "in a transaction", headers...) }))

	var got [][]leat.Header
	for r, err := range fixture.NewConsumer(t, l, leat.Assign("t")).RecordsToEnd(ctx) {
		require.NoError(t, err)
		got = append(got, r.Headers)
	}
	require.Equal(t, [][]leat.Header{headers, headers}, got)
}

// Consumers resolve the built-in Starts concurrently, but a program's function need not be safe for that.
func TestStartOfTheProgramIsCalledInTurn(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 8})
	var called []int32
	start := func(p *leat.Partition) (leat.Offset, error) {
		time.Sleep(time.Duration(8-p.Number()) * 100 * time.Microsecond)
		called = append(called, p.Number())
		return leat.Latest(p)
	}
	fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(start))
	require.NoError(t, fixture.OnlyError(l.ResetGroupOffsets(t.Context(), "g", start, "t")))
	require.Equal(t, slices.Repeat([]int32{0, 1, 2, 3, 4, 5, 6, 7}, 2), called)
}
