package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// A topic in an existing shard is ready as soon as its partition is created.
func TestTopicInExistingShardIsReadyImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 3)
		clustertest.CreateTopic(t, c.Nodes[0], engine.NewTopic{Name: "first", Number: 12}) // creates all shards
		for i, node := range c.Nodes {
			began := time.Now()
			topic := clustertest.CreateTopic(t, node, engine.NewTopic{Name: fmt.Sprint("t", i), Number: 3})
			require.Less(t, time.Since(began), core.ReadyTimeout)
			require.True(t, node.Core.Ready(topic))
		}
	})
}

// All nodes forget the leaders of a deleted topic's shards, and do not relearn them from a lagging
// node. Leaders of shards newer than a node's metadata are kept.
func TestForgetsLeadersOfDeletedShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Open(t, 2).Nodes
		topic := clustertest.CreateTopic(t, nodes[0], engine.NewTopic{Name: "t", Number: 1, Settings: engine.Settings{Properties: map[string]string{"leat.dedicated.shards": "1"}}})
		shard := topic.Partition(0).Shard
		knows := func(c *cluster.Node) bool {
			return slices.ContainsFunc(c.Core.Leaders.All(), func(l routing.Leadership) bool { return l.Shard == shard })
		}
		for _, c := range nodes {
			require.Eventually(t, func() bool { return knows(c) }, 20*time.Second, time.Millisecond)
		}
		old := nodes[0].Core.Leaders.Newest(shard)
		require.NotEqual(t, base.NodeID(0), old.Node)
		require.NoError(t, nodes[0].DeleteTopic(t.Context(), topic.ID))
		for _, c := range nodes {
			require.Eventually(t, func() bool { return !knows(c) }, 20*time.Second, time.Millisecond)
			old.Term++
			require.False(t, c.Core.Leaders.Learn(old))
			require.Zero(t, c.Core.Leaders.Newest(shard).Node)
			next := routing.Leadership{Shard: c.Core.Machine.Image().NextShard(), Node: 1, Term: 1}
			require.True(t, c.Core.Leaders.Learn(next))
			c.Core.Leaders.Forget()
			require.Equal(t, next, c.Core.Leaders.Get(next.Shard))
		}
	})
}

// A starting node may already lead its shards before the Log knows that it is in a cluster.
// Retention would then delete records from the local replica only.
func TestRPCRejectedWhileNodeStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		topic := clustertest.CreateTopic(t, c, engine.NewTopic{Name: "t", Number: 1})
		call := func(kind uint8, req any) error {
			body, err := json.Marshal(req)
			require.NoError(t, err)
			_, err = c.Core.ServeCall(t.Context(), multiraft.Peer{Node: 2, ClusterID: c.Parts.Joiner.ClusterID()}, kind, body)
			return err
		}
		for kind, req := range map[uint8]any{
			rpc.KindRetain:  map[string]any{"topic": topic.ID, "partitions": []int32{0}},
			rpc.KindCompact: map[string]any{"id": "a", "topic": topic.ID, "partitions": []int32{0}},
			rpc.KindElect:   map[string]any{"shard": topic.Partition(0).Shard},
		} {
			c.Core.SetServing(false)
			var rejected *multiraft.CallError
			require.ErrorAs(t, call(kind, req), &rejected, "kind %d", kind)
			require.Equal(t, rpc.CodeRetry, rejected.Code)
			c.Core.SetServing(true)
			require.NoError(t, call(kind, req), "kind %d", kind)
		}
	})
}

// Without TLS, or with a CA shared by another cluster, any peer can call a node. A peer that claims
// no cluster could otherwise fence the members.
func TestRPCAllowsNonMembersOnlyHelloAndJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenNode(t)
		call := func(clusterID string, kind uint8, body string) error {
			_, err := c.Core.ServeCall(t.Context(), multiraft.Peer{Node: 2, ClusterID: clusterID}, kind, []byte(body))
			return err
		}
		beat, err := json.Marshal(health.HeartbeatRequest{Node: c.Core.Self, Epoch: c.Core.BrokerEpoch().Epoch})
		require.NoError(t, err)
		require.NoError(t, call(c.Parts.Joiner.ClusterID(), rpc.KindHeartbeat, string(beat)))
		for _, foreign := range []string{"", "another"} {
			require.NoError(t, call(foreign, rpc.KindHello, fmt.Sprintf(`{"node":2,"max_version":%d}`, raftmeta.MetadataVersionMax)))
			require.ErrorContains(t, call(foreign, rpc.KindHeartbeat, string(beat)), "must belong to cluster")
			for kind := range uint8(math.MaxUint8) {
				if kind != rpc.KindHello && kind != rpc.KindJoin {
					require.ErrorContains(t, call(foreign, kind, "{}"), "must belong to cluster", "kind %d", kind)
				}
			}
		}
	})
}

// A node with stale metadata becomes a group's coordinator. The group keeps its offsets for a topic
// that the node does not know yet.
func TestCoordinatorWithStaleMetadataKeepsOffsets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Open(t, 3).Nodes
		p, err := nodes[0].Parts.Groups.GroupPartition(t.Context(), "g")
		require.NoError(t, err)
		var at routing.Leadership
		require.Eventually(t, func() bool { // otherwise the leadership may move on its own
			at = p.Leader()
			s := nodes[0].Core.Machine.Image().Shard(p.Shard)
			return s != nil && at.Node == s.Preferred[0]
		}, 20*time.Second, time.Millisecond)
		old, next := nodes[at.Node-1], nodes[at.Node%3]
		commit := func(topic string, offset base.Offset) {
			t.Helper()
			clustertest.CreateTopic(t, old, engine.NewTopic{Name: topic, Number: 1})
			results, err := old.Groups(nil).ResetOffsets(t.Context(), coordinator.ResetRequest{Group: "g", Offsets: []coordinator.OffsetCommit{{Topic: topic, Offset: offset, LeaderEpoch: -1}}})
			require.NoError(t, err)
			require.Len(t, results, 1)
			require.NoError(t, results[0].Err)
		}
		commit("x", 1)
		require.Eventually(t, func() bool { return next.Core.Topic("x") != nil }, 20*time.Second, time.Millisecond)

		next.Core.Adopting.Lock() // delays applying the metadata
		follow := sync.OnceFunc(next.Core.Adopting.Unlock)
		defer follow()
		commit("t", 5)
		fetch := func(ctx context.Context, c *cluster.Node) ([]coordinator.CommittedOffset, error) {
			return c.Groups(nil).FetchOffsets(ctx, coordinator.FetchRequest{Group: "g"})
		}
		got, err := fetch(t.Context(), old)
		require.NoError(t, err)
		require.Len(t, got, 2)

		next.Parts.Replicas.StopReconciling(p.Shard) // keeps the leadership there
		sh, target := old.Core.Shards.Get(p.Shard), next.Core.Shards.Get(p.Shard).Replica
		require.Eventually(t, func() bool { return sh.Raft.Transfer(t.Context(), target, nil) == nil }, 20*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { return next.Core.Leading(p.Shard).Node == next.Core.Self }, 5*time.Second, time.Millisecond)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = fetch(short, next) // may block until the node catches up
		require.Nil(t, next.Core.Topic("t"))
		follow()

		require.Eventually(t, func() bool { return next.Core.Topic("t") != nil }, 5*time.Second, time.Millisecond)
		require.Eventually(t, func() bool { // the coordinator may still be loading
			at := next.Core.Leading(p.Shard)
			if at.Node == 0 {
				return false
			}
			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			got, err = fetch(short, nodes[at.Node-1])
			return err == nil
		}, 20*time.Second, time.Millisecond)
		require.Len(t, got, 2, "%v", got)
	})
}

func TestCommitOutlastsTheStartOfClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Open(t, 1).Nodes[0].Core
		c.CancelRemoteCalls()
		for until, want := range map[core.Lifetime]error{core.Closing: context.Canceled, core.Drained: nil, core.Finished: nil} {
			ctx, cancel := c.RequestContext(t.Context(), core.Request{Until: until})
			synctest.Wait()
			require.Equal(t, want, ctx.Err(), "lifetime %d", until)
			cancel()
		}
	})
}
