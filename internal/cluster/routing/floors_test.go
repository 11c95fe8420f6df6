package routing

import (
	"testing"
	"testing/synctest"
	"time"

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

func TestRecreationInALoopCausesOneElectionAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f Floors
		term, elections := uint64(1), 0
		for range 300 {
			f.Deleted("orders", []uint64{term + 1})
			f.Created("orders", 0, 1)
			if floor, ok := f.Above(1, term); ok && floor.Due() {
				term, elections = floor.Term+1, elections+1
			}
			time.Sleep(2 * time.Second)
		}
		require.InDelta(t, raiseBurst+10, elections, 1)
	})
}
