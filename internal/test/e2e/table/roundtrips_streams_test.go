package table

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestRoundTripsOfStreams(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) {
		ctx := t.Context()
		s, err := leat.OpenStreams(ctx, l, "events", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		add := func(key string, expected int64, n int) func() {
			return func() { require.NoError(t, fixture.OnlyError(s.Append(ctx, key, expected, make([]int, n)...))) }
		}
		assert.Equal(t, 2.0, took(add("short", 0, 19)))
		assert.Equal(t, 2.0, took(add("short", 19, 1)))
		assert.Equal(t, 2.0, took(add("long", 0, 5000)))
		assert.Equal(t, 2.0, took(add("long", leat.AnyVersion, 1)))
		assert.Equal(t, 1.0, took(func() { require.Equal(t, 20, counted(t, s.Read(ctx, "short", 0), -1)) }))
		assert.Equal(t, 2.0, took(func() {
			require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
				version := counted(t, s.ReadTx(tx, "short", 0), -1)
				return fixture.OnlyError(s.AppendTx(tx, "short", int64(version), 1))
			}))
		}))
	})
}
