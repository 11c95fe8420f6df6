package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// onNodes runs fn in a bubble, with a standalone Log and then with three nodes.
func onNodes(t *testing.T, fn func(t *testing.T, nodes []*leat.Log)) {
	t.Run("standalone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { fn(t, []*leat.Log{fixture.New(t)}) })
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := fixture.NewCluster(t, 3)
			fn(t, []*leat.Log{c.Node(1), c.Node(2), c.Node(3)})
		})
	})
}

func openNumbers(t *testing.T, l *leat.Log) *leat.TypedTable[string, float64] {
	t.Helper()
	table, err := leat.OpenTable(t.Context(), l, "numbers", leat.StringCodec(), leat.JSONCodec[float64](), leat.TopicConfig{})
	require.NoError(t, err)
	return table
}

// putRaw writes a row of openNumbers without its codec.
func putRaw(t *testing.T, l *leat.Log, key, value string) {
	t.Helper()
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		return tx.Produce(leat.Record{Topic: "numbers", Key: []byte(key), Value: []byte(value)})
	}))
}

func keysOf[K, V any](t *testing.T, rows iter.Seq2[leat.TypedRecord[K, V], error]) (keys []K) {
	t.Helper()
	for row, err := range rows {
		require.NoError(t, err)
		keys = append(keys, row.Key)
	}
	return keys
}

func requireDecodeError(t *testing.T, err error, field string, offset leat.Offset) {
	t.Helper()
	e, ok := errors.AsType[*leat.DecodeError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, leat.DecodeError{Topic: "numbers", Offset: offset, Key: e.Key, Field: field, Err: e.Err}, *e)
}

type modelKey struct {
	Name   string
	Number int16
}

func (a modelKey) compare(b modelKey) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Number, b.Number))
}

// TestTypedTableModel compares a table with a map. One node has no replica of each partition.
func TestTypedTableModel(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx := t.Context()
		tables, errs := make([]*leat.TypedTable[modelKey, string], 6), make([]error, 6)
		var wg sync.WaitGroup
		for i := range tables {
			wg.Go(func() {
				tables[i], errs[i] = leat.OpenTable(ctx, nodes[i%len(nodes)], "t", leat.TupleCodec[modelKey](), leat.StringCodec(),
					leat.TopicConfig{Partitions: 3, ReplicationFactor: min(2, len(nodes))})
			})
		}
		wg.Wait()
		require.NoError(t, errors.Join(errs...))

		rnd := rand.New(rand.NewPCG(testenv.Seed(), 0))
		randomKey := func() modelKey {
			return modelKey{oneOf(rnd, awkwardStrings...), oneOf[int16](rnd, math.MinInt16, -1, 0, math.MaxInt16)}
		}
		model := make(map[modelKey]string)
		for range testenv.Size(240, 6000) / (len(nodes) + 1) {
			i := rnd.IntN(len(tables))
			table, key, value := tables[i], randomKey(), oneOf(rnd, "", "x", "y")
			update := func(fn func(tx *leat.Tx) error) { require.NoError(t, nodes[i%len(nodes)].Update(ctx, fn)) }
			model[key] = value
			switch rnd.IntN(6) {
			case 0:
				require.NoError(t, table.Put(ctx, key, value))
			case 1:
				update(func(tx *leat.Tx) error { return table.PutTx(tx, key, value) })
			case 2:
				update(func(tx *leat.Tx) error { return table.Topic().ProduceTx(tx, key, value) })
			case 3:
				m, err := table.Topic().Produce(ctx, key, value)
				require.NoError(t, err)
				r, _, err := table.GetRecord(ctx, key)
				require.NoError(t, err)
				require.Equal(t, []any{m.Partition, m.Offset, key}, []any{r.Partition, r.Offset, r.Key})
			case 4:
				require.NoError(t, table.Delete(ctx, key))
				delete(model, key)
			case 5:
				update(func(tx *leat.Tx) error { return table.DeleteTx(tx, key) })
				delete(model, key)
			}

			rows, want := table.All(), slices.SortedFunc(maps.Keys(model), modelKey.compare)
			randomBound := randomKey
			if k := randomKey(); rnd.IntN(2) == 0 {
				randomBound = func() modelKey {
					bound := randomKey()
					bound.Name = k.Name
					return bound
				}
				rows, want = table.Prefix(k.Name), slices.DeleteFunc(want, func(o modelKey) bool { return o.Name != k.Name })
			}
			if k := randomBound(); rnd.IntN(3) == 0 {
				rows, want = rows.From(k), slices.DeleteFunc(want, func(o modelKey) bool { return o.compare(k) < 0 })
			}
			if k := randomBound(); rnd.IntN(3) == 0 {
				rows, want = rows.To(k), slices.DeleteFunc(want, func(o modelKey) bool { return o.compare(k) >= 0 })
			}
			if rnd.IntN(2) == 0 {
				rows = rows.Reverse()
				slices.Reverse(want)
			}
			key = oneOf(rnd, key, randomKey())
			var got []modelKey
			var ok bool
			var err error
			if rnd.IntN(2) == 0 {
				got = keysOf(t, rows.Scan(ctx))
				value, ok, err = table.Get(ctx, key)
			} else {
				update(func(tx *leat.Tx) error {
					got = keysOf(t, rows.ScanTx(tx))
					value, ok, err = table.GetTx(tx, key)
					return err
				})
			}
			require.NoError(t, err)
			require.True(t, slices.Equal(want, got), "got %#v, want %#v", got, want)
			wantValue, wantOK := model[key]
			require.Equal(t, []any{wantValue, wantOK}, []any{value, ok})
		}
	})
}

func TestOpenTable(t *testing.T) {
	ctx := t.Context()
	l := fixture.New(t, leattest.WithConfig(func(c *leat.Config) { c.TopicDefaults.CleanupPolicy = leat.Delete }))
	text := leat.StringCodec()
	for _, partitions := range []int{2, 5} {
		table, err := leat.OpenTable(ctx, l, "t", text, text, leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		require.Equal(t, 2, table.Untyped().Topic().Config().Partitions, "an existing table keeps its config")
	}
	_, err := leat.OpenTable(ctx, l, "t", text, text, leat.TopicConfig{RowTTL: time.Hour})
	require.ErrorContains(t, err, "differs from the existing topic's 0s")
	plain, err := leat.OpenTopic(ctx, l, "plain", text, text, leat.TopicConfig{})
	require.NoError(t, err)
	_, err = leat.OpenTable(ctx, l, "plain", text, text, leat.TopicConfig{})
	require.ErrorContains(t, err, "must be true for a table")
	_, err = leat.OpenTable(ctx, l, "u", leat.TupleCodec[int](), text, leat.TopicConfig{})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	_, err = l.Topic(ctx, "u")
	require.ErrorIs(t, err, leat.ErrUnknownTopic, "an invalid codec creates no topic")

	err = fixture.New(t, leattest.WithoutLeakCheck()).Update(ctx, func(tx *leat.Tx) error { return plain.ProduceTx(tx, "k", "v") })
	require.ErrorContains(t, err, "must belong to the same Log")

	for range 2 {
		_, err = plain.Produce(ctx, "k", "v")
		require.NoError(t, err)
	}
	require.EqualValues(t, 1, l.Metrics().Producers)
	require.NoError(t, l.Close())
	m, err := plain.Produce(ctx, "k", "v")
	require.ErrorIs(t, err, leat.ErrClosed)
	require.EqualValues(t, -1, m.Offset)
	_, err = leat.OpenTopic(ctx, l, "plain", text, text, leat.TopicConfig{})
	require.ErrorIs(t, err, leat.ErrClosed)
}

func TestTypedNilIsNotTombstone(t *testing.T) {
	ctx, l := t.Context(), fixture.New(t)
	table, err := leat.OpenTable(ctx, l, "t", leat.BytesCodec(), leat.BytesCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, table.Put(ctx, nil, nil))
	_, ok, err := table.Get(ctx, nil)
	require.NoError(t, err)
	require.True(t, ok)
	require.NoError(t, table.Delete(ctx, nil))
	c, err := l.NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	var tombstones []bool
	for r, err := range table.Topic().DecodeAll(c.RecordsToEnd(ctx)) {
		require.NoError(t, err)
		tombstones = append(tombstones, r.Tombstone)
	}
	require.Equal(t, []bool{false, true}, tombstones)

	r, err := table.Topic().Encode(nil, nil)
	require.NoError(t, err)
	require.Equal(t, leat.Record{Topic: "t", Value: []byte{}}, r, "a topic's record may have no key")
}

func TestTypedCodecErrors(t *testing.T) {
	ctx, l := t.Context(), fixture.New(t)
	table := openNumbers(t, l)
	err := table.Put(ctx, "a", math.NaN())
	require.ErrorIs(t, err, leat.ErrInvalidRecord)
	require.ErrorContains(t, err, `topic "numbers": value cannot be encoded: json: unsupported value: NaN`)

	require.NoError(t, table.Put(ctx, "a", 1))
	putRaw(t, l, "b", "")
	require.NoError(t, table.Put(ctx, "c", 3))
	_, ok, err := table.Get(ctx, "b")
	require.False(t, ok)
	require.EqualError(t, err, `leat: decoding the value of topic "numbers" partition 0 offset 1: unexpected end of JSON input`)
	requireDecodeError(t, l.Update(ctx, func(tx *leat.Tx) error {
		_, _, err := table.GetTx(tx, "b")
		return err
	}), "value", 1)

	var seen []string
	for row, err := range table.All().Scan(ctx) {
		if seen = append(seen, string(row.Record.Key)); len(seen) == 2 {
			requireDecodeError(t, err, "value", 1)
		} else {
			require.NoError(t, err)
		}
	}
	require.Equal(t, []string{"a", "b", "c"}, seen)

	misread, err := leat.OpenTable(ctx, l, "numbers", leat.IntCodec[int32](), leat.StringCodec(), leat.TopicConfig{ReplaceKeyShape: "string"})
	require.NoError(t, err)
	requireDecodeError(t, firstError(misread.All().Scan(ctx)), "key", 0)
}

func firstError[T any](seq iter.Seq2[T, error]) error {
	for _, err := range seq {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestTypedPrefix(t *testing.T) {
	ctx, l := t.Context(), fixture.New(t)
	numbers := openNumbers(t, l)
	for _, key := range []string{"a", "b", "bc", "c"} {
		require.NoError(t, numbers.Put(ctx, key, 0))
	}
	require.Equal(t, []string{"b", "bc"}, keysOf(t, numbers.Prefix("b").Scan(ctx)))
	require.Empty(t, keysOf(t, numbers.All().To("").Scan(ctx)))

	type tenant string
	type key struct {
		Tenant tenant
		Shard  uint8
		N      int8
	}
	table, err := leat.OpenTable(ctx, l, "t", leat.TupleCodec[key](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	all := []key{{"a", 0, -1}, {"a", 255, -1}, {"a", 255, 0}, {"ab", 0, 0}}
	for _, k := range all {
		require.NoError(t, table.Put(ctx, k, ""))
	}
	require.Equal(t, all[:3], keysOf(t, table.Prefix("a").Scan(ctx)))
	require.Equal(t, all[1:3], keysOf(t, table.Prefix(tenant("a"), 255).Scan(ctx)))
	require.Equal(t, all[1:2], keysOf(t, table.Prefix("a", uint8(255), -1).Scan(ctx)))
	for _, leading := range [][]any{{1}, {nil}, {"a", 256}, {"a", -1}, {"a", int64(0)}, {"a", 0, 128}, {"a", 0, 0, 0}} {
		require.ErrorIs(t, firstError(table.Prefix(leading...).From(all[0]).Scan(ctx)), leat.ErrInvalidConfig, "%v", leading)
		require.ErrorIs(t, firstError(numbers.Prefix(leading...).Scan(ctx)), leat.ErrInvalidConfig, "%v", leading)
	}
}

// Prefix returns the rows or an error, whatever the key codec.
func TestTypedPrefixNeedsCodecThatPreservesIt(t *testing.T) {
	ctx, l := t.Context(), fixture.New(t)
	around := func(before func(s string) string, after string) leat.Codec[string] {
		return leat.NewCodec(func(s string) ([]byte, error) { return []byte(before(s) + s + after), nil },
			func(b []byte) (string, error) { return strings.TrimSuffix(string(b[1:]), after), nil })
	}
	tag := func(string) string { return "#" }
	for name, c := range map[string]struct {
		codec leat.Codec[string]
		want  []string // nil if Prefix is rejected
	}{
		"json":     {leat.JSONCodec[string](), nil},
		"own-json": {leat.NewCodec(leat.JSONCodec[string]().Encode, leat.JSONCodec[string]().Decode), nil},
		"length":   {around(func(s string) string { return string(rune(len(s))) }, ""), nil},
		"tagged":   {around(tag, ""), []string{"a", "a::b", "ab"}},
		"segments": {around(tag, "::"), []string{"a", "a::b"}},
		"panics": {around(func(s string) string {
			if strings.ContainsRune(s, 0) {
				panic("invalid key")
			}
			return "#"
		}, ""), []string{"a", "a::b", "ab"}},
	} {
		table, err := leat.OpenTable(ctx, l, name, c.codec, leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		for _, key := range []string{"a", "a::b", "ab", "b"} {
			require.NoError(t, table.Put(ctx, key, ""))
		}
		if c.want != nil {
			require.Equal(t, c.want, keysOf(t, table.Prefix("a").Scan(ctx)), name)
			continue
		}
		require.ErrorIs(t, firstError(table.Prefix("a").Scan(ctx)), leat.ErrInvalidConfig, name)
		require.ErrorContains(t, firstError(table.Prefix("a").Changes(ctx, leat.TablePosition{})), "preserves prefixes", name)
		require.Len(t, keysOf(t, table.All().Scan(ctx)), 4)
	}
	ints, err := leat.OpenTable(ctx, l, "ints", leat.JSONCodec[int](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	require.ErrorIs(t, firstError(ints.Prefix(1).Scan(ctx)), leat.ErrInvalidConfig, "it would also match 10")
}

func TestTypedRowVersionsAndExpiry(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx, l := t.Context(), nodes[0]
		leases, err := leat.OpenTable(ctx, l, "leases", leat.IntCodec[int](), leat.StringCodec(), leat.TopicConfig{RowTTL: leat.Forever})
		require.NoError(t, err)
		acquire := func(owner string, offset leat.Offset) error {
			return l.Update(ctx, func(tx *leat.Tx) error {
				if err := leases.ExpectRowTx(tx, -7, offset); err != nil {
					return err
				}
				return leases.PutWithTTLTx(tx, -7, owner, 5*time.Second)
			})
		}
		lease, _, err := leases.GetRecord(ctx, -7)
		require.NoError(t, err)
		require.NoError(t, acquire("a", lease.Offset), "a missing row has NoOffset")
		require.ErrorIs(t, acquire("b", leat.NoOffset), leat.ErrConflict)
		require.NoError(t, l.View(ctx, func(tx *leat.Tx) (err error) {
			lease, _, err = leases.GetRecordTx(tx, -7)
			return err
		}))
		require.Equal(t, "a", lease.Value)
		require.ErrorIs(t, l.View(ctx, func(tx *leat.Tx) error { return leases.PutTx(tx, 1, "") }), leat.ErrReadOnlyTx)
		require.NoError(t, acquire("a", lease.Offset))
		require.ErrorIs(t, acquire("a", lease.Offset), leat.ErrConflict)
		time.Sleep(5 * time.Second)
		if fixture.Dialed() {
			time.Sleep(10 * time.Millisecond) // its time lags by the latency of a reply
		}
		require.NoError(t, acquire("b", leat.NoOffset))
	})
}

func TestTypedChanges(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx := t.Context()
		table := openNumbers(t, nodes[0])
		var position leat.TablePosition
		untilReady := func() (seen []string) {
			for c, err := range table.Prefix("a").Changes(ctx, position) {
				if position = c.Position; err != nil {
					requireDecodeError(t, err, "value", c.Record.Offset)
					seen = append(seen, "invalid "+string(c.Record.Key))
				} else if c.Kind == leat.ChangeReady {
					break
				} else if c.Kind != leat.ChangeProgress {
					seen = append(seen, fmt.Sprintf("%v %s %v", c.Kind, c.Key, c.Value))
				}
			}
			return seen
		}
		require.NoError(t, table.Put(ctx, "a1", 1))
		require.NoError(t, table.Put(ctx, "b", 2))
		require.Equal(t, []string{"put a1 1"}, untilReady())
		putRaw(t, nodes[0], "a2", "two")
		require.NoError(t, table.Delete(ctx, "a1"))
		require.Equal(t, []string{"invalid a2", "delete a1 0"}, untilReady())
		require.ErrorIs(t, firstError(table.Prefix(1).Changes(ctx, position)), leat.ErrInvalidConfig)
	})
}

func TestTypedProcessStopsAtUndecodableRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), fixture.New(t)
		table := openNumbers(t, l)
		require.NoError(t, table.Put(ctx, "a", 1))
		require.NoError(t, table.Delete(ctx, "a"))
		putRaw(t, l, "b", "two")
		var seen []any
		err := table.Topic().Process(ctx, "g", func(_ *leat.Tx, r leat.TypedRecord[string, float64]) error {
			seen = append(seen, r.Key, r.Value, r.Tombstone)
			return nil
		})
		requireDecodeError(t, err, "value", 2)
		require.Equal(t, []any{"a", 1.0, false, "a", 0.0, true}, seen)
		offsets, err := l.GroupOffsets(ctx, "g")
		require.NoError(t, err)
		require.EqualValues(t, 2, offsets[leat.TopicPartition{Topic: "numbers"}].Offset)
	})
}

func TestTypedWorkRejectsUndecodableRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		l := fixture.New(t)
		table := openNumbers(t, l)
		putRaw(t, l, "a", "one")
		require.NoError(t, table.Put(ctx, "b", 2))
		var seen []float64
		err := table.Topic().Work(ctx, "g", func(_ context.Context, _ *leat.Job, r leat.TypedRecord[string, float64]) error {
			seen = append(seen, r.Value)
			cancel()
			return nil
		}, leat.WithWorkers(1))
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, []float64{2}, seen)

		time.Sleep(time.Minute) // dead letters are written in the background
		c, err := l.NewConsumer(leat.Assign("dlq.g"), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		dead, err := c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Len(t, dead, 1)
		require.Equal(t, "one", string(dead[0].Value))
	})
}

func TestTypedProcessDeadLettersUndecodableRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		l := fixture.New(t)
		table := openNumbers(t, l)
		putRaw(t, l, "a", "one")
		require.NoError(t, table.Put(ctx, "b", 2))
		var seen []float64
		err := table.Topic().Process(ctx, "g", func(_ *leat.Tx, r leat.TypedRecord[string, float64]) error {
			seen = append(seen, r.Value)
			return nil
		}, leat.WithRetry(leat.RetryConfig{Backoff: time.Hour}), leat.WithDeadLetters(""))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []float64{2}, seen, "the first record is not retried")
	})
}
