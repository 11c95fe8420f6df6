package coordinators

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// Abandoned markers are not sent later.
func TestDroppedMarkers(t *testing.T) {
	first, second := new(sentMarkers), new(sentMarkers)
	q := markerQueue{by: map[base.NodeID][]*sentMarkers{2: {first, second}}}
	q.drop(2, first)
	require.Len(t, q.by[2], 1)
	require.Same(t, second, q.by[2][0])
	q.drop(2, second)
	require.Contains(t, q.by, base.NodeID(2), "a request is still in flight")
	q.drop(3, first)
	require.NotContains(t, q.by, base.NodeID(3), "no request is in flight to send later markers")
}
