package raftmeta

import (
	"errors"
	"slices"
	"testing"

	"github.com/leatlog/leat/internal/cluster/placement"
)

// TestRedirect moves a shard on nodes 1 to 3 to node 4, which fails before it has the replica.
func TestRedirect(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		nodes int
		drain bool
		want  []NodeID // the shard's final nodes
		err   string
	}{
		{"back to where it was", 5, false, []NodeID{1, 2, 3}, ""},
		{"on to another", 5, true, []NodeID{2, 3, 5}, ""},
		{"there is no other", 4, true, []NodeID{2, 3, 4}, "raftmeta: moves of 1 shard (16) are waiting for nodes that are down (4): start those nodes, or " +
			"drain them if other nodes can take their place"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, tt.nodes)
			g := newGroups(c)
			g.upkeep(0) // assigns the metadata voters
			shard := c.create("t", 1, 3, nil).Partitions[0].Shard
			s := c.img().Shard(shard)
			if !slices.Equal(slices.Sorted(slices.Values(s.Preferred)), []NodeID{1, 2, 3}) {
				t.Fatalf("the shard is on %v", s.Preferred)
			}
			if tt.drain {
				c.must(&DrainBroker{Node: 1})
			}
			c.must(s.to([]NodeID{4, 2, 3}))
			g.step(shard) // adds the replica as a non-voter
			c.must(&FenceBroker{BrokerEpoch{4, c.img().Broker(4).Epoch}})
			g.dead[4] = true
			if commands, err := PlanUpkeep(c.img(), 1, nil); err != nil || len(commands) > 0 {
				t.Errorf("while it may be restarting: %v, %v", commands, err)
			}
			g.losing = true
			g.upkeep(1)
			s = c.img().Shard(shard)
			if got := slices.Sorted(slices.Values(s.Preferred)); !slices.Equal(got, tt.want) || s.Moving() != (tt.err != "") {
				t.Errorf("got %+v, want it on %v", s, tt.want)
			}
			if tt.err == "" && g.planErr != nil || tt.err != "" && (!errors.Is(g.planErr, NotEnoughBrokers) || g.planErr.Error() != tt.err) {
				t.Errorf("got %v, want %q", g.planErr, tt.err)
			}
		})
	}
}

func TestPlansAvoidHungNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.create("t", 6, 3, nil)
	c.join(4, "")
	c.join(5, "")
	withHung := func(nodes []NodeID) *Image {
		sizes, reports := make(map[ShardID]int64), make(map[NodeID]UsageReport)
		for s := range c.img().Shards() {
			sizes[s.ID] = 0
		}
		for b := range c.img().Brokers() {
			reports[b.ID] = UsageReport{Free: -1, Bytes: sizes}
		}
		for _, node := range nodes {
			reports[node] = UsageReport{Free: placement.HungDisk}
		}
		return c.img().WithUsage(new(Usage).Next(c.img(), reports, 0))
	}
	both := []NodeID{4, 5}
	if len(PlanBalance(withHung(nil))) == 0 || len(PlanBalance(withHung(both))) > 0 {
		t.Error("the new nodes must receive replicas unless they hang")
	}
	c.must(&DrainBroker{Node: 1})
	for _, hung := range both {
		moves, err := PlanDrain(withHung([]NodeID{hung}), 1)
		if err != nil || len(moves) == 0 || slices.ContainsFunc(moves, func(m *MoveShard) bool { return slices.Contains(m.Voters, hung) }) {
			t.Errorf("while node %d hangs: %v, %v", hung, moves, err)
		}
	}
	moves, err := PlanDrain(withHung(both), 1)
	if err != nil {
		t.Fatal(err)
	}
	c.must(moves[0])
	if moves, _, err := redirect(withHung(both), both); len(moves) > 0 || !errors.Is(err, NotEnoughBrokers) {
		t.Errorf("from one hung node to another: %v, %v", moves, err)
	}
}
