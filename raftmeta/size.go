package raftmeta

const (
	// sizeUnit is the resolution of sizes in plans, and the least weight of a replica. Shards below
	// it are balanced by count.
	sizeUnit = 1 << 20
	// overheadShare is the fraction of the mean shard size that every replica weighs in addition to
	// its bytes, because a small shard also takes CPU time and memory, and may grow.
	overheadShare = 10

	// A node accepts replicas up to fillAccept of its capacity, and sheds them above fillShed.
	fillAccept = 0.75
	fillShed   = 0.85
)

// size is the size of one replica, or the sum of several.
type size struct {
	bytes  int64 // at the last measurement
	peak   int64 // the highest recent value of bytes
	weight int64 // peak plus the overhead; this is what plans balance
}

func (a size) plus(b size, times int64) size {
	return size{a.bytes + times*b.bytes, a.peak + times*b.peak, a.weight + times*b.weight}
}

// scale gives shards their sizes.
type scale struct {
	usage *Usage
	// partition is the mean size of the measured partitions, which is assumed for all others.
	partition int64
	overhead  int64
}

func newScale(img *Image) scale {
	var bytes, shards, partitions int64
	for s := range img.Shards() {
		if u, ok := img.usage.shard(s.ID); ok {
			bytes += wholeUnits(u.Peak.value())
			partitions += int64(u.Partitions)
			shards++
		}
	}
	return scale{usage: img.usage, partition: bytes / max(1, partitions), overhead: max(sizeUnit, bytes/max(1, shards)/overheadShare)}
}

func wholeUnits(bytes int64) int64 { return bytes / sizeUnit * sizeUnit }

// sizeOf returns the size of one replica of a shard: as measured, or else estimated.
func (c scale) sizeOf(s *Shard) size {
	u, ok := c.usage.shard(s.ID)
	if !ok {
		return c.estimate(s.Partitions)
	}
	peak := wholeUnits(u.Peak.value())
	return size{wholeUnits(u.Bytes), peak, peak + c.overhead}
}

// estimate returns the expected size of a shard with that many partitions.
func (c scale) estimate(partitions int) size {
	bytes := int64(partitions) * c.partition
	return size{bytes, bytes, bytes + c.overhead}
}

// fill returns the fraction of a node's capacity that bytes take. It is 0 if the node's file system
// has no known limit.
func (c scale) fill(node NodeID, bytes int64) float64 {
	u, ok := c.usage.node(node)
	if !ok || u.Free < 0 {
		return 0
	}
	return float64(bytes) / float64(max(1, u.Capacity.value()))
}
