package identity

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLocationsKeepTheLatest(t *testing.T) {
	t.Parallel()
	at := func(addr string, age uint64) Location { return Location{Node: 1, Name: "a:1", Addr: addr, Age: age} }
	assumed := at("seed:1", 5)
	assumed.Assumed = true
	for name, tt := range map[string]struct {
		old, next          Location
		learned, confirmed string // what the name resolves to afterwards
	}{
		"first":                     {Location{}, at("b:1", 5), "b:1", "b:1"},
		"later":                     {at("c:1", 5), at("b:1", 6), "b:1", "b:1"},
		"earlier":                   {at("b:1", 5), at("c:1", 4), "b:1", "b:1"},
		"back at the name":          {at("b:1", 5), at("a:1", 6), "a:1", "a:1"},
		"copy that wins":            {at("b:1", 5), at("c:1", 5), "c:1", "c:1"},
		"copy that loses":           {at("c:1", 5), at("b:1", 5), "c:1", "c:1"},
		"another's assumption":      {at("b:1", 4), assumed, "b:1", "b:1"},
		"what the seeds replaced":   {assumed, at("z:1", 5), "seed:1", "z:1"},
		"later than the assumption": {assumed, at("b:1", 6), "b:1", "b:1"},
	} {
		learned, confirmed := Locations{}, Locations{}
		if tt.old.Node != 0 {
			learned[1], confirmed[1] = tt.old, tt.old
		}
		learned.Learn(tt.next)
		confirmed.Confirm(tt.next)
		require.Equal(t, tt.learned, learned.Resolve("a:1"), name)
		require.Equal(t, tt.confirmed, confirmed.Resolve("a:1"), name)
	}
	none := Locations{}
	none.Confirm(at("a:1", 7))
	require.Empty(t, none, "a node that has never moved")
}

func TestLocationsTellNodesApart(t *testing.T) {
	t.Parallel()
	all := Locations{1: {Node: 1, Name: "a:1", Addr: "b:1"}} // node 2, which has the name b:1, is down
	require.NoError(t, all.Verify("a:1", 1))
	require.NoError(t, all.Verify("c:1", 3))
	require.Error(t, all.Verify("b:1", 1))
	require.Error(t, all.Verify("a:1", 3))
	require.Equal(t, "a:1", all.NameFor(1, "a:1"))
	require.Equal(t, "d:1", all.NameFor(4, "d:1"))
	require.Equal(t, "node-4.invalid:1", all.NameFor(4, "a:1"))
}
