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

func TestForgottenTopicsLeaveTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f Floors
		f.Restore("old", []uint64{3})
		f.Restore("again", []uint64{9})
		require.Empty(t, f.TakeChanges())
		for _, topic := range []string{"again", "new"} {
			time.Sleep(2 * floorLifetime)
			f.Deleted(topic, []uint64{5})
		}
		require.Equal(t, map[string][]uint64{"old": nil, "again": {9}, "new": {5}}, f.TakeChanges())
	})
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
