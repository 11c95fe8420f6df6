package table

import (
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestDeprecatedRangeAndWatch(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 1)
	put(t, l, table, "a=1", "b=2", "c=3", "d=4")
	from, to, want := []byte("b"), []byte("d"), []string{"b=2", "c=3"}

	//lint:ignore SA1019 the deprecated method must keep working
	require.Equal(t, want, rows(t, table.Range(t.Context(), from, to)))
	require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) error {
		//lint:ignore SA1019 the deprecated method must keep working
		require.Equal(t, want, rows(t, tx.Range(table, from, to)))
		return nil
	}))

	//lint:ignore SA1019 the deprecated method must keep working
	next, stop := iter.Pull2(table.Watch(t.Context(), from, to))
	defer stop()
	expect := func(changes ...string) {
		for _, change := range changes {
			r, err, _ := next()
			require.NoError(t, err)
			require.Equal(t, change, putNotation(r))
		}
	}
	expect(want...)
	put(t, l, table, "a=5", "b", "c=6")
	expect("b", "c=6")
	require.NoError(t, l.Close())
	_, err, _ := next()
	require.ErrorIs(t, err, leat.ErrClosed)
}
