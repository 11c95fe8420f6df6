package mirror_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
)

func TestRowsFromBeforeKeyShapeAreCopied(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", tableOf(1))
		w.source.put("42", "old")
		w.source.put("12345678", "new")
		_, err := leat.OpenTable(t.Context(), w.target.Log, "out", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		w.start().flush()
		require.Equal(t, []string{"old", "new"}, w.target.copies(0))
	})
}

func TestNewTargetHasKeyShapeOfSource(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		table, err := leat.OpenTable(t.Context(), w.source.Log, "in", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, table.Put(t.Context(), 42, "row"))
		w.start().flush()
		_, err = leat.OpenTable(t.Context(), w.target.Log, "out", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.ErrorContains(t, err, `key shape "int64"`)
	})
}

func TestNewTargetHasValueShapeOfSource(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		topic, err := leat.OpenTopic(t.Context(), w.source.Log, "in", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{})
		require.NoError(t, err)
		_, err = topic.Produce(t.Context(), "k", 13)
		require.NoError(t, err)
		w.start().flush()
		shapes, err := adminclient.TopicShapes(t.Context(), w.target.client(), "out", time.Minute)
		require.NoError(t, err)
		require.Equal(t, "int64", shapes.Value.String())
	})
}
