package table

import (
	"bytes"
	"cmp"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// checkOrder checks that a codec preserves ascending values and their order, and that package keyshape converts its keys to texts.
func checkOrder[T any](t *testing.T, c leat.Codec[T], shape string, values []T, texts ...string) {
	t.Helper()
	parsed, _ := keyshape.Parse(shape)
	var last []byte
	for i, v := range values {
		encoded, err := c.Encode(v)
		require.NoError(t, err)
		require.Negative(t, bytes.Compare(last, encoded), "%v", v)
		decoded, err := c.Decode(encoded)
		require.NoError(t, err)
		require.Equal(t, v, decoded)
		require.Equal(t, texts[i], parsed.Format(encoded))
		last = encoded
	}
	require.Error(t, fixture.OnlyError(c.Decode(last[:len(last)-1])))
	require.Error(t, fixture.OnlyError(c.Decode(append(last, 0))))
	l := fixture.New(t)
	require.NoError(t, openKeys(t, l, c, leat.TopicConfig{}))
	require.ErrorContains(t, openTuple[route](t, l), `"`+shape+`"`)
}

func TestFloatAndTimeCodecsPreserveOrder(t *testing.T) {
	checkOrder(t, leat.FloatCodec[float64](), "float64", []float64{math.Inf(-1), -1500, -7.5, -5e-324, 0, 5e-324, 19.99, 15e5, math.Inf(1)},
		"-Inf", "-1500", "-7.5", "-5e-324", "0", "5e-324", "19.99", "1500000", "+Inf")
	type celsius float32
	checkOrder(t, leat.FloatCodec[celsius](), "float32", []celsius{-math.MaxFloat32, -0.1, 0, 36.6}, "-3.4028235e+38", "-0.1", "0", "36.6")
	checkOrder(t, leat.TimeCodec(), "time", []time.Time{{}, time.Unix(-1, 5e8).UTC(), time.Unix(0, 0).UTC(), time.Unix(0, 1).UTC()},
		"0001-01-01T00:00:00Z", "1969-12-31T23:59:59.5Z", "1970-01-01T00:00:00Z", "1970-01-01T00:00:00.000000001Z")
	type offer struct {
		Price float32
		Shop  string
	}
	checkOrder(t, leat.TupleCodec[offer](), "(Price float32, Shop string)", []offer{{-1, "b"}, {2.5, "a"}, {2.5, "b"}}, "-1,b", "2.5,a", "2.5,b")

	for _, zero := range []float64{0, math.Copysign(0, -1)} {
		encoded, err := leat.FloatCodec[float64]().Encode(zero)
		require.NoError(t, err)
		require.Equal(t, []byte{0x80, 0, 0, 0, 0, 0, 0, 0}, encoded)
	}
	require.ErrorContains(t, fixture.OnlyError(leat.FloatCodec[float64]().Encode(math.NaN())), "NaN")
	require.ErrorContains(t, fixture.OnlyError(leat.TupleCodec[offer]().Encode(offer{Price: float32(math.NaN())})), "field Price: NaN")
}

// rangeOf is what TypedRange and IndexRange have in common.
type rangeOf[R, K any] interface {
	From(K) R
	To(K) R
	Reverse() R
}

// bounds describes a range. Its prefix is unused if it is nil, and so is a bound.
type bounds[K any] struct {
	prefix   []any
	from, to *K
	reverse  bool
}

func narrow[R rangeOf[R, K], K any](all R, prefix func(...any) R, b bounds[K]) R {
	if b.prefix != nil {
		all = prefix(b.prefix...)
	}
	if b.from != nil {
		all = all.From(*b.from)
	}
	if b.to != nil {
		all = all.To(*b.to)
	}
	if b.reverse {
		all = all.Reverse()
	}
	return all
}

// checkBounds reads a range of keys through every path. want is the keys, or a part of the error.
func checkBounds[K any](t *testing.T, c leat.Codec[K], keys []K, b bounds[K], want any) {
	t.Helper()
	ctx, l := t.Context(), fixture.New(t)
	table, err := leat.OpenTable(ctx, l, "t", c, leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	index := leat.NewIndex(table, "key", c, func(key K, _ string) []K { return []K{key} })
	for _, key := range keys {
		require.NoError(t, table.Put(ctx, key, ""))
	}
	rows, entries := narrow(table.All(), table.Prefix, b), narrow(index.All(), index.Prefix, b)
	var got []K
	var failed error
	add := func(key K, err error) { got, failed = append(got, key), cmp.Or(failed, err) }
	for path, read := range map[string]func(tx *leat.Tx){
		"Scan": func(*leat.Tx) {
			for r, err := range rows.Scan(ctx) {
				add(r.Key, err)
			}
		},
		"ScanTx": func(tx *leat.Tx) {
			for r, err := range rows.ScanTx(tx) {
				add(r.Key, err)
			}
		},
		"Changes": func(*leat.Tx) {
			for c, err := range rows.Changes(ctx, leat.TablePosition{}) {
				if c.Kind == leat.ChangeReady {
					break
				}
				add(c.Key, err)
			}
		},
		"index Page": func(*leat.Tx) {
			var page []leat.IndexRow[K, string]
			page, failed = entries.Page(ctx, 10)
			for _, r := range page {
				add(r.Key, nil)
			}
		},
		"index ScanTx": func(tx *leat.Tx) {
			for r, err := range entries.ScanTx(tx) {
				add(r.Key, err)
			}
		},
	} {
		err := l.View(ctx, func(tx *leat.Tx) error {
			got, failed = nil, nil
			read(tx)
			return failed
		})
		if text, isError := want.(string); isError {
			require.ErrorAs(t, err, new(*leat.ConfigError), path)
			require.ErrorContains(t, err, text, path)
		} else {
			require.NoError(t, err, path)
			require.Equal(t, want, got, path)
		}
	}
}

func TestBoundsGiveRightRowsOrError(t *testing.T) {
	const unordered, outside = "needs a codec that preserves order", "must start with the range's prefix"
	prices := []float64{120, 1500, 19.99, 7.5}
	type price = bounds[float64]
	checkBounds(t, leat.FloatCodec[float64](), prices, price{from: new(10.0), to: new(20.0)}, []float64{19.99})
	checkBounds(t, leat.FloatCodec[float64](), prices, price{from: new(10.0), reverse: true}, []float64{1500, 120, 19.99})
	checkBounds(t, leat.JSONCodec[float64](), prices, price{}, prices)
	for _, b := range []price{{from: new(10.0)}, {from: new(0.0)}, {to: new(20.0)}, {reverse: true}} {
		checkBounds(t, leat.JSONCodec[float64](), prices, b, unordered)
	}

	type order struct {
		Customer string
		Total    float64
	}
	orders := []order{{"ann", 1}, {"ann", 2.5}, {"bob", 1}}
	for _, c := range []struct {
		bounds[order]
		want any
	}{
		{bounds[order]{prefix: []any{"ann"}, from: &order{"ann", 2}}, orders[1:2]},
		{bounds[order]{prefix: []any{"ann"}, from: &order{}, to: &order{"ann", 2}}, orders[:1]},
		{bounds[order]{prefix: []any{"ann", 1}}, orders[:1]},
		{bounds[order]{prefix: []any{"ann", 2.5}}, orders[1:2]},
		{bounds[order]{prefix: []any{"ann"}, from: &order{Total: 2}}, outside},
		{bounds[order]{prefix: []any{"ann"}, to: &order{Total: 2}}, outside},
		{bounds[order]{prefix: []any{"ann"}, to: &order{}}, outside},
		{bounds[order]{prefix: []any{"ann"}, from: &order{"bob", 0}}, outside},
	} {
		checkBounds(t, leat.TupleCodec[order](), orders, c.bounds, c.want)
	}
	type message struct{ Chat, Seq int }
	messages := []message{{-5, -1}, {-5, 1}}
	checkBounds(t, leat.TupleCodec[message](), messages, bounds[message]{prefix: []any{-5}, from: &message{}}, messages)
	checkBounds(t, leat.StringCodec(), []string{"ann/1"}, bounds[string]{prefix: []any{"ann/"}, to: new("2")}, outside)
}

func TestIndexEqualIsOrderedByKeys(t *testing.T) {
	ctx, l := t.Context(), fixture.New(t)
	numbers := openNumbers(t, l)
	byValue := leat.NewIndex(numbers, "value", leat.JSONCodec[float64](), func(_ string, n float64) []float64 { return []float64{n} })
	require.NoError(t, cmp.Or(numbers.Put(ctx, "a", 1), numbers.Put(ctx, "b", 1)))
	rows, err := byValue.Equal(1).Reverse().Page(ctx, 1)
	require.NoError(t, err)
	require.Equal(t, "b", rows[0].Key)
	require.ErrorContains(t, fixture.OnlyError(byValue.Equal(1).To(2).Page(ctx, 1)), "cannot follow Equal")

	unordered, err := leat.OpenTable(ctx, l, "t", leat.JSONCodec[int](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	byText := leat.NewIndex(unordered, "text", leat.StringCodec(), func(_ int, text string) []string { return []string{text} })
	require.ErrorContains(t, fixture.OnlyError(byText.Equal("a").Reverse().Page(ctx, 1)), "preserves order")
}
