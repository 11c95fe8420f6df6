package raftmeta

import (
	"errors"
	"testing"
)

// A directory can be discarded only if every shard keeps its quorum without it.
func TestRebuildBroker(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(&Bootstrap{ClusterID: "test", Founders: []NodeID{1, 2, 3}})
	for node := range NodeID(3) {
		c.joinCurrent(node + 1)
	}
	c.create("t", 3, 3, nil)
	again := func(node NodeID) RegisterBroker {
		c.must(&FenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
		r := *register(node, "", 2, 2)
		r.MaxVersion = MetadataVersionMax
		return r
	}
	three := again(3)
	cmd, err := PlanRebuild(c.img(), three, []NodeID{2, 3})
	if cmd != nil || !errors.Is(err, Unrecoverable) {
		t.Errorf("two old copies of three: %v, %v", cmd, err)
	}
	for range 2 {
		if cmd, err = PlanRebuild(c.img(), three, []NodeID{3}); err != nil {
			t.Fatal(err)
		}
		c.must(cmd)
	}
	if _, ok := cmd.(*RebuildBroker); !ok || !c.img().Shard(16).Lost() {
		t.Errorf("%T does not give up the replicas", cmd)
	}
	two := again(2)
	if r := c.apply(&RebuildBroker{two}); r.Code != Unrecoverable {
		t.Errorf("the majority of all replicas may be given up: %v", r.Err())
	}
	if c.img().Broker(2).Directory == two.Directory {
		t.Error("what was refused is there")
	}
	c.must(cmd) // a retry, as after a lost response
}
