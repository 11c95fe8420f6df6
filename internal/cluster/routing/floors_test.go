package routing

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A running producer auto-creates a deleted topic with one partition, and the operator deletes it again.
func TestFloorsOutlastSmallerTopic(t *testing.T) {
	var f Floors
	f.Deleted("orders", []uint64{3, 7})
	f.Created("orders", 0, 1)
	f.Deleted("orders", []uint64{4})
	f.Created("orders", 1, 2)
	_, ok := f.Above(2, 3)
	require.True(t, ok)
}
