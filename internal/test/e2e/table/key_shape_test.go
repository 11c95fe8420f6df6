package table

import (
	"context"
	"log/slog"
	"math"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

type (
	route        struct{ From, To string }
	swappedRoute struct{ To, From string }
)

// openKeys opens the table "t" with a key codec.
func openKeys[K any](t *testing.T, l *leat.Log, keys leat.Codec[K], cfg leat.TopicConfig) error {
	return fixture.OnlyError(leat.OpenTable(t.Context(), l, "t", keys, leat.StringCodec(), cfg))
}

func openTuple[K any](t *testing.T, l *leat.Log) error {
	return openKeys(t, l, leat.TupleCodec[K](), leat.TopicConfig{})
}

// createWithoutShape creates the table "t" as an earlier release did.
func createWithoutShape(t *testing.T, l *leat.Log) {
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
}

func TestKeyShapeRejectsChange(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		first, l := nodes[0], nodes[len(nodes)-1]
		require.NoError(t, openTuple[route](t, first))
		err := openTuple[swappedRoute](t, l)
		require.ErrorAs(t, err, new(*leat.ConfigError))
		for _, want := range []string{`topic "t"`, "(From string, To string)", "(To string, From string)", "ReplaceKeyShape"} {
			require.ErrorContains(t, err, want)
		}
		require.Error(t, openTuple[struct{ From, To, Via string }](t, l))
		require.Error(t, openKeys(t, l, leat.StringCodec(), leat.TopicConfig{AlterExisting: true, RowTTL: time.Hour}))
		require.Zero(t, fixture.Topic(t, l, "t").Config().RowTTL, "a rejected call alters nothing")

		require.Empty(t, l.Alerts())

		custom := leat.NewCodec(leat.StringCodec().Encode, leat.StringCodec().Decode)
		require.NoError(t, openKeys(t, l, custom, leat.TopicConfig{}))
		require.NoError(t, openKeys(t, l, leat.BytesCodec(), leat.TopicConfig{}))
		require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.SegmentAge = time.Hour }))
		require.Error(t, openTuple[swappedRoute](t, l), "neither those codecs nor AlterTopic remove the shape")

		require.NoError(t, openTuple[struct{ A, B string }](t, l), "renamed")
		require.Error(t, openTuple[struct{ B, A string }](t, l), "the new names are stored")

		replace := leat.TopicConfig{ReplaceKeyShape: "(A string, B string)"}
		require.NoError(t, openKeys(t, l, leat.StringCodec(), replace))
		require.NoError(t, openKeys(t, l, leat.StringCodec(), replace))
		require.Error(t, openKeys(t, l, leat.IntCodec[int](), replace), "an override that stays set allows no further change")

		config := fixture.Topic(t, l, "t").Config()
		require.NoError(t, l.DeleteTopic(t.Context(), "t"))
		fixture.CreateTopic(t, l, "t", config)
		require.NoError(t, openTuple[route](t, l), "neither the name nor a copied config keeps the shape")
	})
}

func openJSON[K any](t *testing.T, l *leat.Log) error {
	return openKeys(t, l, leat.JSONCodec[K](), leat.TopicConfig{})
}

func TestKeyShapeRejectsChangedJSON(t *testing.T) {
	type tagged struct {
		Origin string `json:"From"`
		To     string
	}
	type optional struct {
		From string `json:",omitempty"`
		To   string
	}
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		l := nodes[len(nodes)-1]
		require.NoError(t, openJSON[route](t, nodes[0]))
		require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.SegmentAge = time.Hour }))
		const stored = "json {From string, To string}"
		for name, err := range map[string]error{
			"added":      openJSON[struct{ From, To, Via string }](t, l),
			"removed":    openJSON[struct{ From string }](t, l),
			"renamed":    openJSON[struct{ A, B string }](t, l),
			"moved":      openJSON[swappedRoute](t, l),
			"other type": openJSON[struct{ From, To int }](t, l),
			"option":     openJSON[optional](t, l),
			"no struct":  openJSON[string](t, l),
			"tuple":      openTuple[route](t, l),
		} {
			require.ErrorAs(t, err, new(*leat.ConfigError), name)
			require.ErrorContains(t, err, stored, name)
		}
		require.NoError(t, openJSON[*tagged](t, l), "the bytes are the same")
		require.NoError(t, openKeys(t, l, leat.JSONCodec[swappedRoute](), leat.TopicConfig{ReplaceKeyShape: stored}))
		require.Error(t, openJSON[route](t, l))
	})
}

func TestKeyShapeOfTopicIsChecked(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx, l, values := t.Context(), nodes[len(nodes)-1], leat.StringCodec()
		var none leat.TopicConfig
		require.NoError(t, fixture.OnlyError(leat.OpenTopic(ctx, nodes[0], "t", leat.IntCodec[int64](), values, none)))
		require.ErrorContains(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "t", leat.IntCodec[uint64](), values, none)), "key shape")
		require.ErrorContains(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "t", leat.StringCodec(), values, none)), "key shape")
		require.NoError(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "t", leat.BytesCodec(), values, none)))
		require.NoError(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "t", leat.IntCodec[uint64](), values, leat.TopicConfig{ReplaceKeyShape: "int64"})))
		require.Error(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "t", leat.IntCodec[int64](), values, none)))

		require.NoError(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "json", leat.JSONCodec[route](), values, none)))
		require.ErrorContains(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "json", leat.JSONCodec[swappedRoute](), values, none)), "key shape")
	})
}

func TestKeyShapeAdoptedByOneOfConcurrentCalls(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		createWithoutShape(t, nodes[0])
		errs := make(chan error)
		go func() { errs <- openTuple[route](t, nodes[0]) }()
		go func() { errs <- openTuple[swappedRoute](t, nodes[len(nodes)-1]) }()
		a, b := <-errs, <-errs
		require.NotEqual(t, a == nil, b == nil, "%v; %v", a, b)
	})
}

func TestKeyShapeInReadOnlyCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := leattest.New(t, leattest.WithDir(t.TempDir()))
		checkpoint := func() *leat.Log {
			dir := filepath.Join(t.TempDir(), "copy")
			require.NoError(t, l.Checkpoint(t.Context(), dir))
			copied, err := leat.Open(t.Context(), leat.Config{Dir: dir, ReadOnly: true, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, copied.Close()) })
			return copied
		}
		createWithoutShape(t, l)
		require.NoError(t, openTuple[swappedRoute](t, checkpoint()))
		require.NoError(t, openTuple[route](t, l))
		require.ErrorContains(t, openTuple[swappedRoute](t, checkpoint()), "key shape")
	})
}

func TestKeyShapeWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fixture.NewCluster(t, 3)
		l := c.Node(1)
		createWithoutShape(t, l)
		c.Kill(2, 3)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := leat.OpenTable(ctx, l, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, ctx.Err(), "the caller has time left")
	})
}

// The CLI and the console convert keys with package keyshape, which must agree with the codecs.
func TestKeyShapeTextMatchesCodecs(t *testing.T) {
	type key struct {
		S  string
		I  int
		N  int8
		U  uint16
		At time.Time
		ID [2]byte
	}
	const shape = "(S string, I int64, N int8, U uint16, At time, ID [2]byte)"
	l := fixture.New(t)
	require.NoError(t, openTuple[key](t, l))
	require.ErrorContains(t, openTuple[route](t, l), shape, "the stored form never changes")
	parsed, _ := keyshape.Parse(shape)
	for text, k := range map[string]key{
		`"",0,0,0,0001-01-01T00:00:00Z,0000`:                         {},
		`"a\x00",-2147483648,-128,65535,1969-12-31T23:59:59.5Z,ff01`: {"a\x00", math.MinInt32, math.MinInt8, math.MaxUint16, time.Unix(-1, 5e8), [2]byte{0xff, 1}},
	} {
		encoded, err := leat.TupleCodec[key]().Encode(k)
		require.NoError(t, err)
		require.Equal(t, text, parsed.Format(encoded))
	}
}
