package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// A controller that has lost its quorum responds that the outcome is unknown. A starting node must
// retry instead of treating that as final.
func TestAskLeaderRetriesAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	other := &Node{self: 2, machine: raftmeta.NewMachine()}
	c := &Node{self: 1, machine: raftmeta.NewMachine(), clock: base.SystemClock{}, ctx: t.Context(),
		cfg: Config{Seeds: map[uint64]string{1: "one", 2: "two", 3: "three"}}}
	c.leaders.Learn(routing.Leadership{Shard: raftmeta.MetadataShard, Node: 2, Term: 7})
	remote := func(err error) error { // as received from another node
		var e *replication.CallError
		require.ErrorAs(t, other.toCallError(err), &e)
		return &replication.RemoteError{Addr: "two", Code: e.Code, Message: e.Message}
	}
	for _, cause := range []error{replication.ErrTimeout, replication.ErrDropped, replication.ErrBusy, replication.ErrClosed, store.ErrFailed, &replication.NotLeaderError{Shard: raftmeta.MetadataShard}} {
		calls := 0
		require.NoError(t, c.askLeader(t.Context(), func(string) error {
			if calls++; calls < 3 {
				return remote(fmt.Errorf("shard 1: %w", cause))
			}
			return nil
		}))
		require.Equal(t, 3, calls)
	}
	final := &replication.RemoteError{Addr: "two", Message: "no"}
	require.ErrorIs(t, c.askLeader(t.Context(), func(string) error { return final }), final, "the controller's own error is final")
	plain := errors.New("no")
	require.Equal(t, plain, other.toCallError(plain))
}

// A starting node may already lead its shards before the Log knows that it is in a cluster.
// Retention would then delete records from the local replica only.
func TestRPCRejectedWhileNodeStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		topic := createTopic(t, c, engine.NewTopic{Name: "t", Number: 1})
		call := func(kind uint8, req any) error {
			body, err := json.Marshal(req)
			require.NoError(t, err)
			_, err = c.serveCall(t.Context(), replication.Peer{Node: 2, ClusterID: c.identity.ClusterID}, kind, body)
			return err
		}
		for kind, req := range map[uint8]any{
			callRetain:  retainRequest{Topic: topic.id, Partitions: []int32{0}},
			callCompact: compactRequest{ID: "a", Topic: topic.id, Partitions: []int32{0}},
			callElect:   electRequest{topic.partition(0).shard},
		} {
			c.serving.Store(false)
			var rejected *replication.CallError
			require.ErrorAs(t, call(kind, req), &rejected, "kind %d", kind)
			require.Equal(t, callRetry, rejected.Code)
			c.serving.Store(true)
			require.NoError(t, call(kind, req), "kind %d", kind)
		}
	})
}

// Without TLS, or with a CA shared by another cluster, any peer can call a node. A peer that claims
// no cluster could otherwise fence the members.
func TestRPCAllowsNonMembersOnlyHelloAndJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := openNode(t)
		call := func(clusterID string, kind uint8, body string) error {
			_, err := c.serveCall(t.Context(), replication.Peer{Node: 2, ClusterID: clusterID}, kind, []byte(body))
			return err
		}
		beat, err := json.Marshal(heartbeatRequest{Node: c.self, Epoch: c.brokerEpoch().Epoch})
		require.NoError(t, err)
		require.NoError(t, call(c.identity.ClusterID, callHeartbeat, string(beat)))
		for _, foreign := range []string{"", "another"} {
			require.NoError(t, call(foreign, callHello, `{"node":2}`))
			require.ErrorContains(t, call(foreign, callHeartbeat, string(beat)), "must belong to cluster")
			for kind := range uint8(math.MaxUint8) {
				if kind != callHello && kind != callJoin {
					require.ErrorContains(t, call(foreign, kind, "{}"), "must belong to cluster", "kind %d", kind)
				}
			}
		}
	})
}
