package table

import (
	"fmt"
	"iter"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// sameKeys is a view in which every partition has the same sorted keys, as if they were misplaced.
type sameKeys struct {
	view
	keys []string
}

// view names the embedded interface, since Rows is also one of its methods.
type view = engine.Rows

func (sameKeys) Prefetch(engine.Read, iter.Seq[engine.Read]) error { return nil }

func (v sameKeys) Rows(_ engine.Partition, in storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	keys := slices.Clone(v.keys)
	if in.Reverse {
		slices.Reverse(keys)
	}
	return func(yield func(storetype.Row, error) bool) {
		for _, key := range keys {
			if in.Contains([]byte(key)) && !yield(storetype.Row{Key: []byte(key)}, nil) {
				return
			}
		}
	}
}

func TestPagedRowsResumeAfterEveryRow(t *testing.T) {
	for reverse, want := range map[bool][]string{
		false: {"/0", "/1", "a/0", "a/1", "b/0", "b/1"},
		true:  {"b/0", "b/1", "a/0", "a/1", "/0", "/1"},
	} {
		var budget readAhead
		rows := &pagedRows{budget: &budget, view: sameKeys{keys: []string{"", "a", "b"}},
			parts: make([]engine.Partition, 2), keys: storetype.KeyRange{Reverse: reverse}}
		var got []string
		for range len(want) + 1 {
			r, ok, err := rows.Next()
			require.NoError(t, err)
			if ok {
				got = append(got, fmt.Sprintf("%s/%d", r.Key, r.Partition))
			}
			other := &pagedRows{budget: &budget}
			budget.keep(other, new(page), ReadAheadBytes+1)
			require.Nil(t, rows.page.Load(), "the other page takes the whole budget")
			other.Close()
		}
		require.Equal(t, want, got)
		require.Zero(t, budget.bytes)
	}
}
