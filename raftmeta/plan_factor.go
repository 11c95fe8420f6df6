package raftmeta

import (
	"cmp"
	"fmt"
	"slices"
)

// PlanReplicationFactor returns the move that changes the replication factor of a shard, and thus
// of all its partitions. It returns nil if the shard already has that factor or is moving to it. A
// move in progress is retargeted.
//
// The error is an *Error with code UnknownShard, InvalidRequest or NotEnoughBrokers.
func PlanReplicationFactor(img *Image, shard ShardID, factor int) (*MoveShard, error) {
	s := img.Shard(shard)
	switch {
	case s == nil:
		return nil, reject(UnknownShard, "unknown shard %d", shard)
	case s.Kind == ShardMetadata:
		return nil, reject(InvalidRequest, "shard %d is the metadata shard, which is replicated to every node", shard)
	case factor < 1 || factor > replicationFactorMax:
		return nil, reject(InvalidRequest, "shard %d: replication factor %d must be between 1 and %d", shard, factor, replicationFactorMax)
	}
	if factor == len(s.Preferred) {
		return nil, nil
	}
	l := newLoad(img)
	nodes := slices.Clone(s.Preferred)
	for len(nodes) < factor {
		node, ok := l.pick(l.sizeOf(s), nodes)
		if !ok {
			return nil, l.tooFew(fmt.Sprintf("shard %d", shard), factor)
		}
		nodes = append(nodes, node)
	}
	for len(nodes) > factor {
		nodes = slices.Delete(nodes, l.worst(nodes), l.worst(nodes)+1)
	}
	return s.to(nodes), nil
}

// PlanDefaultReplicationFactor returns the next command that changes the default replication factor
// from old to factor. It first moves each shard that has the old factor, and finally changes the
// default for new topics, so an interrupted change can be resumed by repeating the request. It
// returns nil when everything is done or in progress. Topics that explicitly requested the old
// factor cannot be distinguished, and change too.
//
// The error is an *Error with code InvalidRequest or NotEnoughBrokers.
func PlanDefaultReplicationFactor(img *Image, old, factor int) (Command, error) {
	if factor < 1 || factor > replicationFactorMax {
		return nil, reject(InvalidRequest, "default replication factor %d must be between 1 and %d", factor, replicationFactorMax)
	}
	if l := newLoad(img); len(l.eligible) < factor {
		return nil, l.tooFew("new topics", factor)
	}
	for s := range img.Shards() {
		if s.Kind != ShardMetadata && s.targetFactor() == old && old != factor {
			m, err := PlanReplicationFactor(img, s.ID, factor)
			if err != nil {
				return nil, err
			}
			return m, nil
		}
	}
	if img.settings.DefaultReplicationFactor == factor && (img.settings.GrowTo == 0 || img.settings.GrowTo == factor) {
		return nil, nil
	}
	return &SetClusterSetting{Setting: SettingDefaultReplicationFactor, Value: uint64(factor)}, nil
}

// worst returns the index of the best node to drop from a shard: an ineligible node, then one that
// is full, then one that shares its rack, then the most loaded.
func (l *load) worst(nodes []NodeID) int {
	worst := len(nodes) - 1
	for i := len(nodes) - 2; i >= 0; i-- {
		a, b := nodes[i], nodes[worst]
		if cmp.Or(
			falseFirst(!slices.Contains(l.eligible, a), !slices.Contains(l.eligible, b)),
			falseFirst(l.img.isFull(a), l.img.isFull(b)),
			cmp.Compare(l.shared(a, nodes), l.shared(b, nodes)),
			cmp.Compare(l.sizes[a].weight, l.sizes[b].weight),
		) > 0 {
			worst = i
		}
	}
	return worst
}
