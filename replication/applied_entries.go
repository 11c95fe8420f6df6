package replication

import (
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// appliedBytesMax is the size of the applied entries that a replica may keep in memory.
const appliedBytesMax = 128 << 10

// appliedEntries decides when dragonboat releases a replica's applied entries from memory.
//
// dragonboat allocates room for 512 entries, 40 KiB, whenever a release leaves fewer than two. A
// replica with one proposal in flight would do so for every entry. The release therefore waits for
// appliedBytesMax or the next heartbeat.
type appliedEntries struct {
	bytes int    // of the entries committed after due
	due   uint64 // the entries up to this index are released as soon as they are applied
	freed uint64 // the applied index at the last release
}

// deferRelease removes the release from an update unless it is due. dragonboat acts on the update
// after SaveRaftState has returned.
func (a *appliedEntries) deferRelease(u *pb.Update) {
	for i := range u.CommittedEntries {
		e := &u.CommittedEntries[i]
		if a.bytes += entryOverheadBytes + len(e.Cmd); a.bytes > appliedBytesMax {
			a.bytes, a.due = 0, e.Index
		}
	}
	if a.freed < a.due || slices.ContainsFunc(u.Messages, isHeartbeat) {
		a.freed = u.UpdateCommit.LastApplied
	} else {
		u.UpdateCommit.LastApplied = 0
	}
}

func isHeartbeat(m pb.Message) bool { return m.Type == pb.Heartbeat || m.Type == pb.HeartbeatResp }
