package raftmeta

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

func TestUsageCountsOnlyCompleteReplicas(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 3)
	id := s.shardOn(0, 1, 2)
	s.run(s.img().Shard(id).to([]NodeID{1, 3}))
	var u *Usage
	for _, tt := range []struct {
		name  string
		bytes map[NodeID]int64
		want  int64
	}{
		{"no report", nil, -1},
		{"a replica that is being built", map[NodeID]int64{3: 0}, -1},
		{"a lagging replica", map[NodeID]int64{1: 5, 2: 9, 3: 1}, 9},
		{"no new report", map[NodeID]int64{3: 2}, 9},
		{"an empty shard", map[NodeID]int64{1: 0}, 0},
	} {
		reports := make(map[NodeID]UsageReport)
		for node, bytes := range tt.bytes {
			reports[node] = UsageReport{Free: 7, Bytes: map[ShardID]int64{id: bytes}}
		}
		if u = u.Next(s.img(), reports, time.Second); u.ShardBytes(id) != tt.want {
			t.Errorf("%s: %d bytes, want %d", tt.name, u.ShardBytes(id), tt.want)
		}
	}
	b, err := json.Marshal(u)
	if err != nil {
		t.Fatal(err)
	}
	var decoded *Usage
	if err := json.Unmarshal(b, &decoded); err != nil || !reflect.DeepEqual(decoded, u) {
		t.Errorf("%s decodes to %+v, %v", b, decoded, err)
	}
}

func TestUsageForgetsDeletedTopics(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1)
	s.must(&SetClusterSetting{SettingShardsPerFactor, 1})
	s.topic("stays", 1, nil, gib)
	shared := s.topic("shared", 1, nil, 9*gib)
	own := s.topic("own", 1, map[string]string{ConfigDedicatedShards: "1"}, gib)
	s.survey(0)
	s.must(&DeleteTopic{shared.ID})
	s.must(&DeleteTopic{own.ID})
	s.survey(time.Second)
	if got := newLoad(s.img()).sizes[1].peak; got != gib || len(s.usage.table.Shards) != 1 {
		t.Errorf("peak of %d bytes in %+v", got, s.usage.table)
	}
}

// TestUsageKeepsCapacityDuringMoves reports less free space while a replica is in transit.
func TestUsageKeepsCapacityDuringMoves(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 2)
	id := s.shardOn(gib, 1)
	s.capacity[2] = 10 * gib
	s.survey(0)
	s.run(s.img().Shard(id).to([]NodeID{2}))
	for range 3 {
		s.usage = s.usage.Next(s.img(), map[NodeID]UsageReport{2: {Free: 9 * gib}}, time.Hour)
	}
	if u, _ := s.usage.node(2); u.Capacity.value() != 10*gib {
		t.Errorf("got %+v", u)
	}
}

// A node stores 8 GiB of batches in 2 GiB, and has as much free. It is half full, but has no space for 3 GiB that arrive uncompressed.
func TestFillCountsDiskSpace(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1)
	id := s.shardOn(0, 1)
	u := new(Usage).Next(s.img(), map[NodeID]UsageReport{1: {Free: 2 * gib, Compression: 4, Bytes: map[ShardID]int64{id: 8 * gib}}}, time.Second)
	l := newLoad(s.img().WithUsage(u))
	if fill, with := l.filled(1), l.fillWith(1, size{weight: 3 * gib}); fill != 0.5 || with < 1 {
		t.Errorf("the node is filled to %v, and with another replica to %v", fill, with)
	}
}

func TestCapacityIncludesUnmeasuredReplica(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 2)
	id := s.shardOn(0, 1, 2)
	u := new(Usage).Next(s.img(), map[NodeID]UsageReport{1: {Free: 7, Bytes: map[ShardID]int64{id: 100}}, 2: {Free: 7}}, time.Second)
	if n, _ := u.node(2); n.Capacity.value() != 107 {
		t.Errorf("capacity %d, want 107", n.Capacity.value())
	}
}
