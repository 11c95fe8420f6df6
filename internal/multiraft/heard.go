package multiraft

import (
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// Heard injects a heartbeat response from replica into the local leader, to unblock a learner
// (non-voting replica) that is not catching up. It does nothing if the local replica is not the
// leader.
//
// dragonboat sends nothing to a replica that missed a message until the replica responds to a
// heartbeat, and sends no heartbeats to learners while a linearizable read waits for voters. A read
// that waits for a voter that was since removed, leaving a single voter, stays pending until the
// leader changes.
func (s *Shard) Heard(replica base.ReplicaID) {
	// A message without a term counts for the current term, and one without a hint confirms no
	// read.
	s.inject(pb.Message{Type: pb.HeartbeatResp, From: uint64(replica)}, 1)
}
