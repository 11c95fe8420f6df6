package raftmeta

import (
	"bytes"
	"encoding/hex"
	"errors"
	"maps"
	"strings"
	"testing"
)

// configured returns a cluster at the metadata version that adds node and group configs.
func configured(t interface {
	Helper()
	Fatalf(string, ...any)
}) *cluster {
	t.Helper()
	return atVersion(t, MetadataV2)
}

// atVersion returns a cluster that supports and uses the given metadata version.
func atVersion(t interface {
	Helper()
	Fatalf(string, ...any)
}, v MetadataVersion) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	for b := range c.img().Brokers() {
		r := register(b.ID, "", 2, 1)
		r.MaxVersion = v
		c.must(&FenceBroker{BrokerEpoch{b.ID, b.Epoch}})
		c.must(r)
		c.must(&UnfenceBroker{BrokerEpoch{b.ID, c.img().Broker(b.ID).Epoch}})
	}
	raise, err := PlanVersion(c.img(), v)
	if err != nil || raise == nil {
		t.Fatalf("the version cannot be raised: %v, %v", raise, err)
	}
	c.must(raise)
	return c
}

// TestTransactsRequiresSupportOnAllNodes checks that transactions stay disabled while any node,
// even one that is down, does not support them, and that no such node can join later.
func TestTransactsRequiresSupportOnAllNodes(t *testing.T) {
	t.Parallel()
	c := atVersion(t, MetadataV2)
	for node := NodeID(1); node <= 3; node++ {
		if c.img().Transacts() {
			t.Fatalf("before node %d knows", node)
		}
		if cmd, err := PlanVersion(c.img(), MetadataV3); cmd != nil || !errors.Is(err, UnsupportedVersion) {
			t.Fatalf("before node %d knows: %v, %v", node, cmd, err)
		}
		if r := c.apply(&SetClusterSetting{Setting: SettingMetadataVersion, Value: uint64(MetadataV3)}); r.Code != UnsupportedVersion {
			t.Fatalf("before node %d knows: %v", node, r.Err())
		}
		c.must(&FenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
		r := register(node, "", 3, 1)
		r.MaxVersion = MetadataV3
		c.must(r)
	}
	raise, err := PlanVersion(c.img(), MetadataV3)
	if err != nil || raise == nil {
		t.Fatalf("all know: %v, %v", raise, err)
	}
	c.must(raise)
	if !c.img().Transacts() {
		t.Fatal("all know, and the version is raised")
	}
	for _, node := range []NodeID{1, 4} { // a downgraded node and a new node
		r := register(node, "", 4, 1)
		r.MaxVersion = MetadataV2
		if r := c.apply(r); r.Code != UnsupportedVersion {
			t.Errorf("node %d of an earlier version: %v", node, r.Err())
		}
	}
}

// TestPlanVersion checks that the version is raised only when all nodes support it, and that its
// commands are rejected until then.
func TestPlanVersion(t *testing.T) {
	t.Parallel()
	old := newCluster(t, 3)
	if c, err := PlanVersion(old.img(), MetadataV2); c != nil || !errors.Is(err, UnsupportedVersion) || !strings.Contains(err.Error(), "node 1") {
		t.Errorf("with old nodes: %v, %v", c, err)
	}
	if r := old.apply(&SetConfigs{Resource: NodeResource(1), Configs: map[string]string{"a": "1"}}); r.Code != Unsupported {
		t.Errorf("a command of a later version: %v", r.Err())
	}
	if c, err := PlanVersion(old.img(), MetadataV1); c != nil || err != nil {
		t.Errorf("what it has: %v, %v", c, err)
	}
	unregistered := &cluster{t: t, m: NewMachine()}
	unregistered.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2}})
	r := register(1, "", 1, 1)
	r.MaxVersion = MetadataV2
	unregistered.must(r)
	if c, err := PlanVersion(unregistered.img(), MetadataV2); c != nil || !errors.Is(err, UnsupportedVersion) || !strings.Contains(err.Error(), "node 2") {
		t.Errorf("with a founder that nobody knows: %v, %v", c, err)
	}
	c := configured(t)
	if again, err := PlanVersion(c.img(), MetadataV2); again != nil || err != nil {
		t.Errorf("twice: %v, %v", again, err)
	}
	if r := c.apply(register(4, "", 1, 1)); r.Code != UnsupportedVersion {
		t.Errorf("an old node may join: %v", r.Err())
	}
}

func TestSetConfigs(t *testing.T) {
	t.Parallel()
	c := configured(t)
	group := Resource{ResourceGroup, "billing"}
	node := NodeResource(3)
	set := func(r Resource, changed RaftIndex, configs map[string]string) Result {
		return c.apply(&SetConfigs{Resource: r, Changed: changed, Configs: configs})
	}
	two := map[string]string{"a": "1", "b": "2"}
	first := set(group, 0, two)
	if first.Err() != nil {
		t.Fatal(first.Err())
	}
	if got := c.img().Configured(group); got == nil || !maps.Equal(got.Configs, two) || got.Changed != first.Index {
		t.Errorf("got %+v", got)
	}
	if r := set(group, 0, nil); r.Code != Stale {
		t.Errorf("decided before: %v", r.Err())
	}
	if r := set(group, first.Index, two); r.Err() != nil || c.img().Configured(group).Changed != first.Index {
		t.Errorf("no change: %v, %+v", r.Err(), c.img().Configured(group))
	}
	set(node, 0, map[string]string{"rate": "5"})
	set(Resource{ResourceNode, ""}, 0, map[string]string{"rate": "7"})
	if r := set(NodeResource(2), 0, map[string]string{"a": strings.Repeat("x", 1<<15), "b": strings.Repeat("x", 1<<15)}); r.Code != Malformed {
		t.Errorf("a value that no string can have: %v", r.Err())
	}
	for _, tt := range []struct {
		kind ResourceKind
		want string
	}{{ResourceNode, ",3"}, {ResourceGroup, "billing"}} {
		var names []string
		for r := range c.img().AllConfigured(tt.kind) {
			names = append(names, r.Name)
		}
		if got := strings.Join(names, ","); got != tt.want {
			t.Errorf("kind %d: got %q, want %q", tt.kind, got, tt.want)
		}
	}

	golden(t, "snapshot-v2.txt", hex.Dump(c.snapshot()))
	img, err := ReadImage(bytes.NewReader(c.snapshot()))
	if err != nil {
		t.Fatal(err)
	}
	if d := (Delta{c.img(), img}); !d.Empty() {
		t.Error("what was read is not what was written")
	}

	c.must(&FenceBroker{BrokerEpoch{3, c.img().Broker(3).Epoch}})
	c.must(&RemoveBroker{Node: 3})
	if got := c.img().Configured(node); got != nil {
		t.Errorf("a removed node has %+v", got)
	}
	if r := set(group, first.Index, nil); r.Err() != nil || c.img().Configured(group) != nil {
		t.Errorf("none: %v, %+v", r.Err(), c.img().Configured(group))
	}
}
