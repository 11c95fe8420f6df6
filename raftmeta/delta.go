package raftmeta

import (
	"cmp"
	"iter"
)

// A Delta is the difference between two images. The cost of iterating over it is proportional to
// the changes, not to the size of the images. It may be retained, and is safe for concurrent use.
type Delta struct {
	From, To *Image
}

// Change holds the two versions of an entity in a Delta. Old is nil if the entity was created, and
// New is nil if it was deleted.
type Change[T any] struct {
	Old, New *T
}

// Settings reports whether the cluster ID or the Settings changed.
func (d Delta) Settings() bool {
	return d.From.settings != d.To.settings || d.From.clusterID != d.To.clusterID
}

// Brokers yields the changed brokers in ID order.
func (d Delta) Brokers() iter.Seq[Change[Broker]] {
	return changes(d.From.brokers.tree, d.To.brokers.tree, cmp.Compare[NodeID])
}

// Shards yields the changed shards in ID order. Gaining or losing partitions counts as a change;
// see Shard.Partitions.
func (d Delta) Shards() iter.Seq[Change[Shard]] {
	return changes(d.From.shards.tree, d.To.shards.tree, cmp.Compare[ShardID])
}

// Topics yields the changed topics in name order. A topic that was deleted and recreated is a
// single change whose Old and New have different IDs.
func (d Delta) Topics() iter.Seq[Change[Topic]] {
	return changes(d.From.topics.tree, d.To.topics.tree, cmp.Compare[string])
}

// Configured yields the resources whose configs changed.
func (d Delta) Configured() iter.Seq[Change[Configured]] {
	return changes(d.From.configured, d.To.configured, Resource.compare)
}

// Empty reports whether the images differ in nothing but their index.
func (d Delta) Empty() bool {
	if d.Settings() || d.From.nextProducerID != d.To.nextProducerID {
		return false
	}
	for range d.Brokers() {
		return false
	}
	for range d.Shards() {
		return false
	}
	for range d.Topics() {
		return false
	}
	for range d.Configured() {
		return false
	}
	return true
}

// encodable lets a Delta compare values by their encoding when the images share no structure, as
// after a Restore.
type encodable[T any] interface {
	*T
	encode(*encoder)
}

func changes[K, T any, P encodable[T]](old, new tree[K, P], compare func(a, b K) int) iter.Seq[Change[T]] {
	same := func(a, b P) bool { return a == b || sameEncoding(a, b) && samePartitions(a, b) }
	return func(yield func(Change[T]) bool) {
		for c := range diff(old, new, compare, same) {
			if !yield(Change[T]{Old: (*T)(c.old), New: (*T)(c.new)}) {
				return
			}
		}
	}
}

// samePartitions compares the partition counts of two shards, which their encoding omits.
func samePartitions(a, b any) bool {
	x, ok := a.(*Shard)
	return !ok || x.Partitions == b.(*Shard).Partitions
}
