package mirror_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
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
