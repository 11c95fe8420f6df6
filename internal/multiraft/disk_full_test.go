package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// Each heartbeat response makes the leader resend the missing entries, so a stalled shard
// suppresses its responses.
func TestStalledShardPausesHeartbeatResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s stalls
		sent := func() []pb.Message {
			messages := []pb.Message{{Type: pb.HeartbeatResp, ShardID: 7, From: 1, To: 2, Term: 3, Hint: 9}, {Type: pb.HeartbeatResp, ShardID: 8}}
			s.quiet(messages)
			return messages
		}
		unchanged := sent()
		s.note(7)
		require.Equal(t, []pb.Message{{Type: pb.ReplicateResp, ShardID: 7, From: 1, To: 2, Term: 3}, unchanged[1]}, sent())

		time.Sleep(stallPause)
		require.Equal(t, unchanged, sent())
		require.True(t, s.recent())
		time.Sleep(2 * stallPause)
		require.False(t, s.recent())
	})
}
