package salvage

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
)

func TestEveryKindHasOneRule(t *testing.T) {
	var want, got []byte
	for kind := range byte(keys.Kinds) {
		want = append(want, kind)
	}
	for _, rule := range rules {
		got = append(got, rule.kind)
	}
	require.ElementsMatch(t, want, got)
}

func TestSpanOwners(t *testing.T) {
	const kind = keys.KindIndex
	for name, c := range map[string]struct {
		span        span
		first, last uint64
	}{
		"within a partition":     {span{keys.Entry(kind, 3, 1), keys.Entry(kind, 3, 9)}, 3, 3},
		"up to the next":         {span{keys.Entry(kind, 3, 1), keys.Partition(kind, 5)}, 3, 4},
		"into the next":          {span{keys.Entry(kind, 3, 1), after(keys.Partition(kind, 5))}, 3, 5},
		"to the end of the kind": {span{keys.Entry(kind, 3, 1), []byte{kind + 1}}, 3, math.MaxUint64},
		"the whole kind":         {kindSpan(kind), 0, math.MaxUint64},
	} {
		first, last := c.span.owners()
		require.Equal(t, [2]uint64{c.first, c.last}, [2]uint64{first, last}, name)
	}
}

func TestMergedSpansContain(t *testing.T) {
	of := func(from, to string) span { return span{[]byte(from), []byte(to)} }
	all := spans{of("m", "p"), of("a", "c"), of("n", "o"), of("c", "d")}.merged()
	require.Equal(t, spans{of("a", "d"), of("m", "p")}, all)
	for key, want := range map[string]bool{"": false, "a": true, "c\xff": true, "d": false, "m": true, "o": true, "p": false} {
		require.Equal(t, want, all.contains([]byte(key)), "%q", key)
	}
}
