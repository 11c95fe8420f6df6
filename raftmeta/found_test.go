package raftmeta

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// standaloneFound returns the Found command of node 1: one topic in two shared shards, and one in a
// dedicated shard.
func standaloneFound() *Found {
	orders, own := TopicID{1}, TopicID{2}
	return &Found{
		Bootstrap:       Bootstrap{ClusterID: "test", Founders: []NodeID{1}, ShardsPerFactor: 2},
		MetadataVersion: MetadataV3, FirstShard: FirstShard, Shards: []TopicID{{}, {}, own},
		Topics: []*Topic{
			{Name: "orders", ID: orders, CreatedMs: 5, Partitions: []Partition{{7, 16}, {8, 17}, {3, 16}}},
			{Name: "own", ID: own, Configs: map[string]string{ConfigDedicatedShards: "1"}, Partitions: []Partition{{4, 18}}},
		},
		Configured:    []*Configured{{Resource: Resource{ResourceUser, "ann"}, Configs: map[string]string{"a": "b"}}},
		NextPartition: 9, NextProducerID: 3000,
	}
}

// joinCurrent registers a node that runs the current build.
func (c *cluster) joinCurrent(node NodeID) {
	c.t.Helper()
	r := register(node, "", 1, 1)
	r.MaxVersion = MetadataVersionMax
	c.must(&UnfenceBroker{BrokerEpoch{node, c.must(r).Epoch}})
}

// TestFoundGrows checks that the shards of a former standalone node, and those created in the
// meantime, gain replicas as soon as there are enough nodes, and no earlier.
func TestFoundGrows(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: NewMachine()}
	c.must(standaloneFound())
	c.must(standaloneFound()) // repeating the command is a no-op
	c.joinCurrent(1)
	img := c.img()
	if s := img.Settings(); s != (Settings{2, 1, 1, MetadataV3, 3}) || !img.Transacts() || img.NextProducerID() != 3000 || img.NextPartition() != 9 {
		t.Errorf("%+v, next producer %d, next partition %d", s, img.NextProducerID(), img.NextPartition())
	}
	if set := img.Configured(Resource{ResourceUser, "ann"}); set == nil || set.Configs["a"] != "b" || set.Changed != 1 {
		t.Errorf("configs: %+v", set)
	}
	if again, err := ReadImage(bytes.NewReader(c.snapshot())); err != nil || again.Settings() != img.Settings() {
		t.Errorf("a snapshot has %+v, %v", again, err)
	}
	if p, _ := img.Partition("orders", 2); p != (Partition{3, 16}) {
		t.Errorf("partition 2 is %+v", p)
	}
	if r := c.apply(register(2, "", 1, 1)); r.Code != UnsupportedVersion {
		t.Errorf("a node that knows nothing of it is taken: %v", r.Err())
	}
	g := newGroups(c)
	g.upkeep(2)
	c.joinCurrent(2)
	g.upkeep(2)
	factors := func(want int) {
		t.Helper()
		for s := range c.img().Shards() {
			if s.Kind != ShardMetadata && (s.Factor != want || len(s.Replicas) != want || s.Moving()) {
				t.Errorf("%d replicas are wanted: %+v", want, s)
			}
		}
	}
	factors(1)
	if replicas := c.replicas(); replicas[1] != 3 {
		t.Errorf("the only replicas have moved: %v", replicas)
	}
	c.create("early", 1, 0, nil)
	late := CreateTopicRequest{Name: "late", ID: TopicID{9}, Partitions: 1, Configs: map[string]string{ConfigDedicatedShards: "1"}}
	cmd, err := PlanCreateTopic(c.img(), late)
	if err != nil {
		t.Fatal(err)
	}
	c.joinCurrent(3)
	for c.img().Settings().DefaultReplicationFactor == 1 {
		next, err := PlanUpkeep(c.img(), 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		propose(c, next)
		for s := range c.img().Shards() {
			g.step(s.ID)
		}
	}
	if r := c.apply(cmd); r.Code != Stale {
		t.Errorf("a topic with one replica, decided on before, is made after all have more: %v", r.Err())
	}
	if cmd, err = PlanCreateTopic(c.img(), late); err != nil {
		t.Fatal(err)
	}
	c.must(cmd)
	g.upkeep(2)
	factors(3)
	if s := c.img().Settings(); s.DefaultReplicationFactor != 3 || s.GrowTo != 0 {
		t.Errorf("%+v", s)
	}
	c.create("one", 1, 1, nil)
	g.upkeep(2)
	if s := c.img().Shard(c.img().Topic("one").Partitions[0].Shard); s.Factor != 1 {
		t.Errorf("who asks for one replica gets %d", s.Factor)
	}
}

// TestFoundStaysSmall checks that shards do not grow beyond a requested factor of 1 or 2.
func TestFoundStaysSmall(t *testing.T) {
	t.Parallel()
	for _, want := range []int{1, 2} {
		c := &cluster{t: t, m: NewMachine()}
		c.must(standaloneFound())
		for n := range want {
			c.joinCurrent(NodeID(n + 1))
		}
		for {
			cmd, err := PlanDefaultReplicationFactor(c.img(), 1, want)
			if err != nil {
				t.Fatal(err)
			}
			if cmd == nil {
				break
			}
			c.must(cmd)
		}
		c.joinCurrent(3)
		c.joinCurrent(4)
		newGroups(c).upkeep(0)
		for s := range c.img().Shards() {
			if s.Kind != ShardMetadata && s.Factor != want {
				t.Errorf("%d replicas are wanted: %+v", want, s)
			}
		}
	}
}

func TestFoundRejectsInvalidState(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(c *Found){
		"one initial member, not 2": func(c *Found) { c.Founders = []NodeID{1, 2} },
		"cluster id":                func(c *Found) { c.ClusterID = "" },
		"metadata version 3":        func(c *Found) { c.MetadataVersion = 2 },
		"first shard id must be 16": func(c *Found) { c.FirstShard = 17 },
		"must have 1 to 249 bytes":  func(c *Found) { c.Topics[0].Name = strings.Repeat("x", 250) },
		`"orders" is duplicated`:    func(c *Found) { c.Topics[1].Name = "orders" },
		`"own" is duplicated`:       func(c *Found) { c.Topics[1].ID = c.Topics[0].ID },
		"has 0 partitions":          func(c *Found) { c.Topics[0].Partitions = nil },
		"partition 8 in shard 17":   func(c *Found) { c.NextPartition = 8 },
		"partition 7 in shard 18":   func(c *Found) { c.Topics[1].Partitions[0].ID = 7 },
		"partition 7 in shard 1 ":   func(c *Found) { c.Topics[0].Partitions[0].Shard = MetadataShard },
		"partition 7 in shard 18 ":  func(c *Found) { c.Topics[0].Partitions[0].Shard = 18 },
		"partition 4 in shard 19":   func(c *Found) { c.Topics[1].Partitions[0].Shard = 19 },
		"would have 1002 configs": func(c *Found) {
			for i := range 1001 {
				c.Configured[0].Configs[fmt.Sprint(i)] = ""
			}
		},
		`configs of "ann" are duplicated`: func(c *Found) { c.Configured = append(c.Configured, c.Configured[0]) },
	} {
		c := &cluster{t: t, m: NewMachine()}
		f := standaloneFound()
		change(f)
		r := c.apply(f)
		if !errors.Is(r.Err(), InvalidRequest) || !strings.Contains(r.Message, want) || c.img().ClusterID() != "" {
			t.Errorf("%q: %v", want, r.Err())
		}
	}
	c := newCluster(t, 1)
	other := standaloneFound()
	other.ClusterID = "other"
	if r := c.apply(other); r.Code != AlreadyBootstrapped {
		t.Errorf("of another cluster: %v", r.Err())
	}
}
