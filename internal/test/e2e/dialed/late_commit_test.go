package dialed

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/testenv"
)

// A member has moved to another node and committed there. Its former node then delivers an earlier commit. Either node
// may be the coordinator, and either commit may be part of a transaction.
func TestLateCommitThroughAnotherNode(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		c := simcluster.New(t, 3, simcluster.Options{})
		c.Start(1, 2, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "in", leat.TopicConfig{})
		require.NoError(t, err)
		_, err = c.Node(1).CreateTopic(t.Context(), "out", leat.TopicConfig{DedicatedShards: 1})
		require.NoError(t, err)
		var nodes []*raw
		for _, addr := range c.ClientAddrs() {
			conn, err := c.Dial(t.Context(), "tcp", addr)
			require.NoError(t, err)
			defer conn.Close()
			nodes = append(nodes, (&raw{Conn: conn, t: t}).open())
		}
		member := coordinator.DialedMemberID()
		joined := must(nodes[0], protocol.Heartbeat, coordinator.HeartbeatRequest{Group: "g", Member: member, RebalanceTimeout: time.Minute, Topics: list("in")})
		kinds := []string{"plain", "one-phase", "two-phase"}
		commit := func(through *raw, kind string, call uint64, offset base.Offset) {
			through.last = call - 1
			q := coordinator.CommitRequest{Group: "g", Member: member, Epoch: joined.Epoch, Offsets: list(coordinator.OffsetCommit{Topic: "in", Offset: offset})}
			switch kind {
			case "plain":
				must(through, protocol.CommitOffsets, q)
			case "one-phase":
				must(through, protocol.Commit, protocol.CommitRequest{Offsets: &q})
			case "two-phase":
				must(through, protocol.Commit, protocol.CommitRequest{Offsets: &q, Batches: list(at("out", batchOf(t, recordbatch.None, 1)))})
			}
		}
		committed := func() base.Offset {
			return must(nodes[0], protocol.FetchOffsets, coordinator.FetchRequest{Group: "g"})[0].Offset
		}

		var call uint64
		for _, former := range nodes {
			for _, current := range nodes {
				if former == current {
					continue
				}
				for _, late := range kinds {
					for _, later := range kinds {
						call += 100
						commit(current, later, call+10, 889)
						commit(former, late, call, 395)
						require.EqualValues(t, 889, committed(), "%s after %s", late, later)
						commit(current, later, call+20, 7)
						require.EqualValues(t, 7, committed(), "a later commit may move the offset back")
					}
				}
			}
		}
	})
}
