// Package coretest provides a core without Raft, a store or a network, for the unit tests of the
// cluster's components. A test applies the metadata commands itself.
package coretest

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/raftmeta"
)

// Core is the core of node 1.
type Core struct {
	*core.Core
	t testing.TB
}

// host implements the part of engine.Host that the topic table calls.
type host struct{ engine.Host }

func (host) Rules(*engine.Topic) engine.Rules { return engine.Rules{} }
func (host) TopicChanged(*engine.Topic, bool) {}
func (host) CallTopicHooks(string, int, bool) {}

// New returns a core whose metadata has the live nodes 1 to n, and the topic "t" with a shard for each
// partition.
func New(t testing.TB, n, partitions, factor int) Core {
	t.Helper()
	c := Core{core.New(host{}, local.Machine{Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler)}, core.Config{NodeID: 1}), t}
	c.SetHooks(core.Hooks{Handle: func(*core.Partition) engine.Partition { return nil }})
	c.Apply(&raftmeta.Bootstrap{ClusterID: "c", Founders: []raftmeta.NodeID{1}, ShardsPerFactor: partitions})
	for id := range raftmeta.NodeID(n) {
		id++
		r := c.Apply(&raftmeta.RegisterBroker{Node: id, ClusterID: "c", Incarnation: raftmeta.Incarnation{byte(id)}, Directory: raftmeta.Directory{byte(id)},
			RaftAddr: fmt.Sprintf("h%d:1", id), ClientAddr: fmt.Sprintf("h%d:2", id), MinVersion: raftmeta.MetadataVersionMin, MaxVersion: raftmeta.MetadataVersionMax})
		c.Apply(&raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: id, Epoch: r.Epoch}})
	}
	create, err := raftmeta.PlanCreateTopic(c.Image(), raftmeta.CreateTopicRequest{Name: "t", ID: raftmeta.TopicID{1}, Partitions: partitions, ReplicationFactor: factor})
	require.NoError(t, err)
	c.Apply(create)
	c.AdoptTopics(c.Image())
	return c
}

// Image returns the current metadata.
func (c Core) Image() *raftmeta.Image { return c.Machine.Image() }

// Apply applies a metadata command, which must succeed.
func (c Core) Apply(cmd raftmeta.Command) raftmeta.Result {
	c.t.Helper()
	r := c.Machine.ApplyCommand(c.Image().Index()+1, raftmeta.EncodeCommand(cmd))
	require.NoError(c.t, r.Err())
	return r
}

// Fence fences a node.
func (c Core) Fence(node base.NodeID) {
	c.t.Helper()
	c.Apply(&raftmeta.FenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: node, Epoch: c.Image().Broker(node).Epoch}})
}
