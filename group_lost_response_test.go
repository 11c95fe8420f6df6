package leat

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/faultnet"
	"github.com/leatlog/leat/internal/groupconfig"
	"github.com/leatlog/leat/internal/seam"
)

// unknownOutcomeLog stores every append but reports an unknown outcome once, as when the shard's
// leadership is lost before Raft returns the result.
type unknownOutcomeLog struct {
	coordinator.Log
	unsure *atomic.Bool
}

func (u unknownOutcomeLog) Append(ctx context.Context, records []coordinator.KV) error {
	err := u.Log.Append(ctx, records)
	if err == nil && u.unsure.CompareAndSwap(true, false) {
		err = errors.New("leadership lost, the outcome is not known")
	}
	return err
}

type unknownOutcomeBackend struct {
	engine.GroupBackend
	unsure *atomic.Bool
}

func (b unknownOutcomeBackend) GroupLog(ctx context.Context, n int32) (coordinator.Log, error) {
	log, err := b.GroupBackend.GroupLog(ctx, n)
	return unknownOutcomeLog{log, b.unsure}, err
}

// unknownOutcomeCluster returns a single-node cluster, and a flag that makes its coordinator's next
// append report an unknown outcome.
func unknownOutcomeCluster(t *testing.T) (*Log, *atomic.Bool) {
	l, err := Open(t.Context(), Config{Dir: t.TempDir(), Machine: seam.Machine{Network: faultnet.New(1).Node("127.0.0.1")},
		Cluster: nodeConfig("127.0.0.1:7001", "127.0.0.1:9092")})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	unsure := new(atomic.Bool)
	synctest.Wait() // no goroutine is reading l.groups
	l.groups.Groups = coordhost.NewGroups(coordhost.GroupOptions{Config: (*groupconfig.Config)(&l.cfg.Groups), Admin: l.admin,
		Backend: unknownOutcomeBackend{l.groupBackend, unsure}, Configs: l.configs, Clock: l.cfg.Clock, Logger: l.cfg.Logger})
	return l, unsure
}

// A member waits for a partition that another member owns. The response that assigns it, in the
// same epoch, is lost inside the node.
func TestClusterGroupAssignmentResponseLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		a := memberOf(t, l, l.groupBackend.Groups(nil))
		require.NoError(t, a.reconcile(t.Context()))
		require.Equal(t, parts("t", 0, 1), a.Assignment())
		b := memberOf(t, l, l.groupBackend.Groups(nil))
		require.NoError(t, a.heartbeat(t.Context())) // a must revoke one partition
		require.NoError(t, a.reconcile(t.Context()))
		require.Len(t, a.Assignment(), 1)
		require.NoError(t, a.heartbeat(t.Context())) // a has revoked it
		unsure.Store(true)
		require.NoError(t, b.heartbeat(t.Context())) // assigned to b; the response is lost and the request is retried
		require.False(t, unsure.Load())
		for range 20 {
			require.NoError(t, a.heartbeat(t.Context()))
			require.NoError(t, b.heartbeat(t.Context()))
			require.NoError(t, b.reconcile(t.Context()))
		}
		require.Len(t, b.Assignment(), 1, "nobody reads the partition")
	})
}

// Retrying a heartbeat whose lost response carried a new epoch must not fence the member.
func TestClusterGroupRetriedHeartbeatDoesNotFence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		a := memberOf(t, l, l.groupBackend.Groups(nil))
		require.NoError(t, a.reconcile(t.Context()))
		b := memberOf(t, l, l.groupBackend.Groups(nil))
		require.NoError(t, b.sendLeave(t.Context()))
		unsure.Store(true)
		require.NoError(t, a.heartbeat(t.Context())) // a new epoch, nothing else
		require.False(t, unsure.Load())
		require.NoError(t, a.reconcile(t.Context()))
		require.Equal(t, parts("t", 0, 1), a.Assignment())
	})
}

// lossyCoordinator handles a heartbeat and drops the response.
type lossyCoordinator struct {
	engine.Groups
	deaf bool
}

func (d *lossyCoordinator) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	resp, err := d.Groups.Heartbeat(ctx, req)
	if d.deaf {
		d.deaf = false
		return coordinator.HeartbeatResponse{}, context.DeadlineExceeded
	}
	return resp, err
}

// A partition is assigned in a lost response and revoked before the next heartbeat. The member
// never saw it, so it never explicitly acknowledges the revocation.
func TestGroupRevokesAssignmentFromLostResponse(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	service, err := l.groups.Service(t.Context(), true)
	require.NoError(t, err)
	d := &lossyCoordinator{Groups: service}
	a := memberOf(t, l, d)
	require.NoError(t, a.reconcile(t.Context()))
	b := memberOf(t, l, service)
	require.NoError(t, a.heartbeat(t.Context()))
	require.NoError(t, a.reconcile(t.Context()))
	require.NoError(t, a.heartbeat(t.Context()))
	require.Len(t, a.Assignment(), 1)
	require.NoError(t, b.sendLeave(t.Context()))
	d.deaf = true
	require.Error(t, a.heartbeat(t.Context())) // assigns the other partition; the response is lost
	c := memberOf(t, l, service)               // the partition's new target
	for range 20 {
		require.NoError(t, a.heartbeat(t.Context()))
		require.NoError(t, a.reconcile(t.Context()))
		require.NoError(t, c.heartbeat(t.Context()))
		require.NoError(t, c.reconcile(t.Context()))
	}
	require.Len(t, c.Assignment(), 1, "nobody reads the partition until a's rebalance timeout")
}

// If the response to DeleteGroup is lost, the retry must not fail because the group is gone.
func TestClusterDeleteGroupResponseLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, unsure := unknownOutcomeCluster(t)
		at := map[TopicPartition]OffsetAndMetadata{{Topic: "t"}: {Offset: 0}}
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", at))
		unsure.Store(true)
		require.NoError(t, l.DeleteGroupOffsets(t.Context(), "g", TopicPartition{Topic: "t"}))
		require.False(t, unsure.Load())
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", at))
		unsure.Store(true)
		require.NoError(t, l.DeleteGroup(t.Context(), "g"))
		require.False(t, unsure.Load())
		require.ErrorIs(t, l.DeleteGroup(t.Context(), "g"), ErrUnknownGroup)
	})
}
