package replication

import (
	"runtime"
	"testing"
	"testing/synctest"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestAppliedEntriesAreReleasedWhenDue(t *testing.T) {
	var a appliedEntries
	for _, step := range []struct {
		name          string
		committed     uint64 // index of an entry, or 0
		bytes         int
		message       pb.MessageType
		applied, want uint64
	}{
		{name: "small entry", committed: 1, bytes: 100},
		{name: "small entry applied", applied: 1, message: pb.Replicate},
		{name: "leader's heartbeat", applied: 1, message: pb.Heartbeat, want: 1},
		{name: "follower's heartbeat", applied: 1, message: pb.HeartbeatResp, want: 1},
		{name: "half of the limit", committed: 2, bytes: appliedBytesMax / 2, applied: 1},
		{name: "limit reached", committed: 3, bytes: appliedBytesMax / 2, applied: 2, want: 2},
		{name: "applied up to the limit", applied: 3, want: 3},
		{name: "next small entry", committed: 4, bytes: 100, applied: 3},
	} {
		u := pb.Update{UpdateCommit: pb.UpdateCommit{LastApplied: step.applied}, Messages: []pb.Message{{Type: step.message}}}
		if step.committed > 0 {
			u.CommittedEntries = []pb.Entry{{Index: step.committed, Cmd: make([]byte, step.bytes)}}
		}
		a.deferRelease(&u)
		require.Equal(t, step.want, u.UpdateCommit.LastApplied, step.name)
	}
}

// The test fails if dragonboat stops acting on the updates that SaveRaftState has changed. It counts
// the allocations of the process, so it must not be parallel.
func TestSequentialAppendsReuseEntrySlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const appends, entrySliceBytes = 200, 40 << 10
		c := newDataCluster(t, 1, nil)
		c.createPartition(1)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range appends {
			c.produce(1, i, 1, 100)
			synctest.Wait()
		}
		runtime.ReadMemStats(&after)
		require.Less(t, (after.TotalAlloc-before.TotalAlloc)/appends, uint64(entrySliceBytes))
	})
}
