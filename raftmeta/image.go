package raftmeta

import (
	"cmp"
	"iter"
	"slices"
)

// An Image is an immutable view of all metadata at one Raft index. Callers must not modify the
// values that it returns. An Image may be retained indefinitely, and is safe for concurrent use.
// Successive images of a Machine share unchanged data.
type Image struct {
	index     RaftIndex
	clusterID string
	settings  Settings

	brokers ordered[NodeID, *Broker] // includes removed brokers
	shards  ordered[ShardID, *Shard]
	topics  ordered[string, *Topic]

	// topicIDs indexes topics by ID, and partitions indexes the partitions of all topics.
	topicIDs   tree[TopicID, *Topic]
	partitions tree[partitionKey, PartitionRef]

	configured tree[Resource, *Configured]

	// deleted holds the IDs of the most recently deleted topics, newest last. It is empty before
	// MetadataV3.
	deleted []TopicID

	nextShard      ShardID
	nextPartition  PartitionID
	nextProducerID int64

	// These are inputs of plans, not metadata. They are unset in the images of a Machine.
	usage       *Usage
	fixedShards bool
	noBalancing bool
}

// partitionKey orders partitions by shard.
type partitionKey struct {
	shard     ShardID
	partition PartitionID
}

func (k partitionKey) compare(other partitionKey) int {
	return cmp.Or(cmp.Compare(k.shard, other.shard), cmp.Compare(k.partition, other.partition))
}

// emptyImage returns the image of a cluster that is not bootstrapped.
func emptyImage() *Image {
	return &Image{settings: DefaultSettings(), nextShard: FirstShard, nextPartition: FirstPartition}
}

// Index returns the Raft index of the last command applied to the image.
func (img *Image) Index() RaftIndex { return img.index }

// ClusterID returns the cluster ID, or "" before Bootstrap.
func (img *Image) ClusterID() string { return img.clusterID }

// Settings returns the cluster-wide settings.
func (img *Image) Settings() Settings { return img.settings }

// Transacts reports whether transactions are enabled: every broker supports them, and brokers that
// do not can no longer join. Once true, it stays true.
func (img *Image) Transacts() bool { return img.settings.MetadataVersion >= MetadataV3 }

// NextProducerID returns the first unallocated producer ID.
func (img *Image) NextProducerID() int64 { return img.nextProducerID }

// NextPartition returns the first unallocated partition ID. A partition with a lower ID that is not
// in the image has been deleted.
func (img *Image) NextPartition() PartitionID { return img.nextPartition }

// NextShard returns the first unallocated shard ID. A shard with a lower ID that is not in the
// image has been deleted.
func (img *Image) NextShard() ShardID { return img.nextShard }

// Broker returns the broker with the given ID, even if it was removed, or nil.
func (img *Image) Broker(id NodeID) *Broker {
	b, _ := img.brokers.get(id)
	return b
}

// Brokers yields the brokers that have not been removed, in ID order.
func (img *Image) Brokers() iter.Seq[*Broker] {
	return func(yield func(*Broker) bool) {
		for _, b := range img.brokers.all() {
			if !b.Removed && !yield(b) {
				return
			}
		}
	}
}

// RemovedBrokers yields the removed brokers in ID order.
func (img *Image) RemovedBrokers() iter.Seq[*Broker] {
	return func(yield func(*Broker) bool) {
		for _, b := range img.brokers.all() {
			if b.Removed && !yield(b) {
				return
			}
		}
	}
}

// Shard returns the shard with the given ID, or nil.
func (img *Image) Shard(id ShardID) *Shard {
	s, _ := img.shards.get(id)
	return s
}

// Shards yields all shards in ID order, starting with the metadata shard.
func (img *Image) Shards() iter.Seq[*Shard] {
	return func(yield func(*Shard) bool) {
		for _, s := range img.shards.all() {
			if !yield(s) {
				return
			}
		}
	}
}

// ShardsOn yields, in ID order, the shards that have a replica in any state on the node. [Shard.On]
// reports which replica should run there.
func (img *Image) ShardsOn(node NodeID) iter.Seq[*Shard] {
	return func(yield func(*Shard) bool) {
		for _, s := range img.shards.all() {
			if slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Node == node }) && !yield(s) {
				return
			}
		}
	}
}

// PartitionsOf yields the partitions of a shard in partition ID order.
func (img *Image) PartitionsOf(shard ShardID) iter.Seq2[PartitionID, PartitionRef] {
	return func(yield func(PartitionID, PartitionRef) bool) {
		for k, ref := range from(img.partitions, partitionKey.compare, partitionKey{shard: shard}) {
			if k.shard != shard || !yield(k.partition, ref) {
				return
			}
		}
	}
}

// PartitionIn returns the topic and number of a partition in a shard, or false if the shard has no
// such partition.
func (img *Image) PartitionIn(shard ShardID, id PartitionID) (PartitionRef, bool) {
	return get(img.partitions, partitionKey.compare, partitionKey{shard, id})
}

// Partitions returns the total number of partitions in all topics.
func (img *Image) Partitions() int { return img.partitions.len() }

// Topic returns the topic with the given name, or nil.
func (img *Image) Topic(name string) *Topic {
	t, _ := img.topics.get(name)
	return t
}

// TopicByID returns the topic with the given ID, or nil.
func (img *Image) TopicByID(id TopicID) *Topic {
	t, _ := get(img.topicIDs, TopicID.compare, id)
	return t
}

// Topics yields all topics, including internal topics, in name order.
func (img *Image) Topics() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for _, t := range img.topics.all() {
			if !yield(t) {
				return
			}
		}
	}
}

// Partition returns the location of partition n of a topic, or false if the topic or partition does
// not exist.
func (img *Image) Partition(topic string, n int32) (Partition, bool) {
	t := img.Topic(topic)
	if t == nil || n < 0 || int(n) >= len(t.Partitions) {
		return Partition{}, false
	}
	return t.Partitions[n], true
}

// LeaderPreference returns the nodes that have a voter of the shard, in order of leader preference:
// active nodes in the shard's preferred order, then draining nodes, nodes with a corrupt replica,
// and fenced nodes. It returns nil for an unknown shard. The caller owns the slice.
func (img *Image) LeaderPreference(id ShardID) []NodeID {
	s := img.Shard(id)
	if s == nil {
		return nil
	}
	var nodes []NodeID
	for _, node := range s.Preferred {
		if slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Node == node && r.State == ReplicaVoter }) {
			nodes = append(nodes, node)
		}
	}
	// Voters that will be removed rank behind voters that stay.
	var damaged []NodeID
	for _, r := range s.Replicas {
		if (r.State == ReplicaRemoving || r.State == ReplicaDamaged) && !slices.Contains(nodes, r.Node) {
			nodes = append(nodes, r.Node)
		}
		if r.State == ReplicaDamaged {
			damaged = append(damaged, r.Node)
		}
	}
	rank := func(n NodeID) int {
		b := img.Broker(n)
		switch {
		case b == nil || !b.Live():
			return 3
		case slices.Contains(damaged, n):
			return 2
		case b.Draining:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(nodes, func(a, b NodeID) int { return cmp.Compare(rank(a), rank(b)) })
	return nodes
}

// putBroker, putShard and putTopic modify an image that is not yet published.
func (img *Image) putBroker(b *Broker) { img.brokers = img.brokers.with(b.ID, b) }
func (img *Image) putShard(s *Shard)   { img.shards = img.shards.with(s.ID, s) }

func (img *Image) putTopic(t *Topic) {
	img.topics = img.topics.with(t.Name, t)
	img.topicIDs = with(img.topicIDs, TopicID.compare, t.ID, t)
}

// addPartitions adds t.Partitions[lo:] to the partition index and to the partition counts of their
// shards.
func (img *Image) addPartitions(t *Topic, lo int) {
	counts := make(map[ShardID]int)
	for n, p := range t.Partitions[lo:] {
		img.partitions = with(img.partitions, partitionKey.compare, partitionKey{p.Shard, p.ID}, PartitionRef{t.ID, int32(lo + n)})
		counts[p.Shard]++
	}
	img.count(counts)
}

// removePartitions removes a topic's partitions from the partition index and from the partition
// counts of their shards.
func (img *Image) removePartitions(t *Topic) {
	counts := make(map[ShardID]int)
	for _, p := range t.Partitions {
		img.partitions = without(img.partitions, partitionKey.compare, partitionKey{p.Shard, p.ID})
		counts[p.Shard]--
	}
	img.count(counts)
}

// count adjusts the partition counts of shards. Map iteration order does not affect the result,
// because each shard is updated once.
func (img *Image) count(counts map[ShardID]int) {
	for id, n := range counts {
		if s := img.Shard(id); s != nil {
			c := *s
			c.Partitions += n
			img.putShard(&c)
		}
	}
}
