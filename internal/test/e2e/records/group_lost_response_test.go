package records

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// unknownOutcomeLog stores every append but reports an unknown outcome once, as when the shard's
// leadership is lost before Raft returns the result.
type unknownOutcomeLog struct {
	coordinator.Log
	unsure *atomic.Int32
}

func (u unknownOutcomeLog) Append(ctx context.Context, records []coordinator.KV) error {
	err := u.Log.Append(ctx, records)
	if err == nil && u.unsure.Add(-1) == 0 {
		err = errors.New("leadership lost, the outcome is not known")
	}
	return err
}

type unknownOutcomeEngine struct {
	engine.Engine
	unsure *atomic.Int32
}

func (b unknownOutcomeEngine) GroupLog(ctx context.Context, n int32) (coordinator.Log, error) {
	log, err := b.Engine.GroupLog(ctx, n)
	return unknownOutcomeLog{log, b.unsure}, err
}

// unknownOutcomeCluster returns a single-node cluster, and a countdown. Set to n, it makes the
// coordinator's nth append from then on report an unknown outcome.
func unknownOutcomeCluster(t *testing.T) (*leat.Log, *atomic.Int32) {
	testenv.NeedsCluster(t)
	const raft = "127.0.0.1:7001"
	unsure := new(atomic.Int32)
	l := fixture.Open(t, seam.With(leat.Config{Dir: t.TempDir(),
		Cluster: &replication.Config{NodeID: 1, RaftAddr: raft, ClientAddr: "127.0.0.1:9092", Insecure: true, Seeds: map[uint64]string{1: raft}}}, seam.Machine{Network: faultnet.New(1).Node("127.0.0.1"),
		WrapEngine: func(e engine.Engine) engine.Engine { return unknownOutcomeEngine{e, unsure} }}))
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	return l, unsure
}

// settle polls empty topics for two heartbeat intervals, and returns the member's assignment.
func settle(t *testing.T, g *leat.ConsumerGroup) []leat.TopicPartition {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := g.Poll(ctx, 0)
	require.Equal(t, context.DeadlineExceeded, err)
	return g.Assignment()
}

// A member waits for a partition that another member owns. The response that assigns it, in the
// same epoch, is lost inside the node.
func TestClusterGroupAssignmentResponseLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		a := fixture.JoinGroup(t, l, "g", []string{"t"})
		require.Equal(t, parts("t", 0, 1), settle(t, a))
		b := fixture.JoinGroup(t, l, "g", []string{"t"})
		require.Empty(t, settle(t, b))
		time.Sleep(time.Second) // a heartbeat of b at the instant of the acknowledgement would share its append
		unsure.Store(2)         // a's acknowledgement of the revocation, then b's assignment
		require.Len(t, settle(t, a), 1)
		require.LessOrEqual(t, unsure.Load(), int32(0))
		require.Len(t, settle(t, b), 1, "nobody reads the partition")
	})
}

// Retrying a heartbeat whose lost response carried a new epoch must not fence the member.
func TestClusterGroupRetriedHeartbeatDoesNotFence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		a := fixture.JoinGroup(t, l, "g", []string{"t"})
		b := fixture.JoinGroup(t, l, "g", []string{"other"})
		require.Equal(t, parts("t", 0, 1), settle(t, a))
		time.Sleep(time.Second) // a heartbeat at the instant of the departure would share its append
		unsure.Store(2)         // b's departure, then a's new epoch
		require.NoError(t, b.Close())
		require.Equal(t, parts("t", 0, 1), settle(t, a))
		require.LessOrEqual(t, unsure.Load(), int32(0))
	})
}

// If the response to DeleteGroup is lost, the retry must not fail because the group is gone.
func TestClusterDeleteGroupResponseLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		at := map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 0}}
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", at))
		unsure.Store(1)
		require.NoError(t, l.DeleteGroupOffsets(t.Context(), "g", leat.TopicPartition{Topic: "t"}))
		require.LessOrEqual(t, unsure.Load(), int32(0))
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", at))
		unsure.Store(1)
		require.NoError(t, l.DeleteGroup(t.Context(), "g"))
		require.LessOrEqual(t, unsure.Load(), int32(0))
		require.ErrorIs(t, l.DeleteGroup(t.Context(), "g"), leat.ErrUnknownGroup)
	})
}
