// Package placement is the rule that keeps the partitions of different topics in the same shards, so that
// updates across them commit in one phase. Package raftmeta applies it to new topics, and package join to
// those of a standalone Log.
//
// The shared shards of a replication factor are ordered by id. A topic starts at the first one that is not
// overloaded, and its Policy decides where its further partitions go. Topics with one partition then
// share a shard, and so do equal keys of topics with equal partition counts.
package placement

// Policy is how a topic's partitions are assigned to shared shards.
type Policy string

const (
	// Spread ignores other topics, and uses the lightest shards.
	Spread Policy = ""
	// Aligned puts each partition in the shard after that of its predecessor.
	Aligned Policy = "aligned"
	// Together puts all partitions in the first shard. It is for __consumer_offsets, where the hash of the
	// group decides the partition that an update needs.
	Together Policy = "together"
)

// Shard returns the index of a partition's shard, for a topic that starts at the shard first. There can be
// limit shards. The result is -1 for Spread.
func (p Policy) Shard(first, partition, limit int) int {
	switch p {
	case Aligned:
		return (first + partition) % limit
	case Together:
		return first
	}
	return -1
}

// Load is what a shard holds.
type Load struct {
	Partitions int
	Bytes      int64
	// Unusable is set if the shard has no quorum, or is on a node that is nearly full.
	Unusable bool
}

// A shard cannot be split, so one that is far above the mean limits how well the nodes can be balanced later.
// It is overloaded if it exceeds the mean by these amounts.
const (
	excessBytes      = 4 << 30
	excessPartitions = 128
)

// First returns the index of the first shard that is not overloaded, or -1. There can be limit shards, so
// len(shards) stands for a new one.
func First(shards []Load, limit int) int {
	var total Load
	for _, s := range shards {
		total.Partitions, total.Bytes = total.Partitions+s.Partitions, total.Bytes+s.Bytes
	}
	n := max(limit, len(shards))
	for i, s := range shards {
		if !s.Unusable && s.Partitions < total.Partitions/n+excessPartitions && s.Bytes < total.Bytes/int64(n)+excessBytes {
			return i
		}
	}
	if len(shards) < limit {
		return len(shards)
	}
	return -1
}
