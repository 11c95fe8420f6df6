package remoterows

import (
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

type partition struct{ engine.Partition }

// leader is a partition whose rows all change between two fetches.
type leader struct {
	answers int // limits the reads of one fetch
	value   []byte
	fetches []int // the number of reads in each
}

func (l *leader) fetch(reads []engine.Read, _ int) (pages []*Page, _ error) {
	l.fetches = append(l.fetches, len(reads))
	now := base.Offset(len(l.fetches))
	for _, r := range reads[:min(len(reads), l.answers)] {
		pages = append(pages, &Page{Rows: []storetype.Row{{Key: r.Keys.From, Value: l.value, Offset: now}}, Newest: now})
	}
	return pages, nil
}

// readAll reads the rows with the numbers as keys, and returns the offset of the last.
func readAll(t *testing.T, v *View, numbers ...int) (last base.Offset) {
	var reads []engine.Read
	for _, n := range numbers {
		reads = append(reads, engine.RowRead(partition{}, []byte(strconv.Itoa(n))))
	}
	for i, r := range reads {
		require.NoError(t, v.Prefetch(r, slices.Values(reads[i+1:])))
		row, _, err := v.Row(r.In, r.Keys.From)
		require.NoError(t, err)
		require.Equal(t, r.Keys.From, row.Key)
		last = row.Offset
	}
	return last
}

func TestUnansweredReadsAreRepeated(t *testing.T) {
	l := &leader{answers: 2}
	readAll(t, &View{Fetch: l.fetch}, 1, 2, 1, 3, 4, 2, 5)
	require.Equal(t, []int{5, 3, 1}, l.fetches)
}

func TestNoRowIsOlderThanNewest(t *testing.T) {
	v := &View{Fetch: (&leader{answers: 2}).fetch}
	readAll(t, v, 1, 2)
	newest, err := v.Newest(partition{})
	require.NoError(t, err)
	require.Greater(t, readAll(t, v, 2), newest)
}

func TestKeptRowsAreBounded(t *testing.T) {
	l := &leader{answers: 1, value: make([]byte, keptBytesMax/4)}
	v := &View{Fetch: l.fetch}
	for n := range 20 {
		readAll(t, v, n)
		require.LessOrEqual(t, len(v.kept[partition{}]), 4)
	}
}
