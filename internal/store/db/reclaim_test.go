package db

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestReclaimRanges(t *testing.T) {
	require.Empty(t, reclaimRanges(nil))
	got := reclaimRanges(map[base.PartitionID]garbageSpan{
		1: {upTo: 10, live: 5},
		2: {upTo: 20, live: reclaimGapBytes + 1},
		3: {upTo: 30},
		5: {upTo: 50},
		6: {upTo: 60},
	})
	require.Equal(t, []reclaimRange{
		{[]base.PartitionID{1, 2}, 20},
		{[]base.PartitionID{3}, 30}, // too much live data separates it from partition 2
		{[]base.PartitionID{5, 6}, 60},
	}, got)
}
