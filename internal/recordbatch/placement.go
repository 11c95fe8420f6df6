package recordbatch

import "fmt"

// Placement is one partition of a table, which holds only the keys that KeyPartition maps to it. The
// zero value accepts every key.
type Placement struct{ Partition, Partitions int32 }

// Holds reports whether a key belongs in the partition. A nil key is not a row, and belongs in any
// partition.
func (p Placement) Holds(key []byte) bool {
	return p.Partitions <= 1 || key == nil || KeyPartition(key, p.Partitions) == p.Partition
}

// Violation explains why a key does not belong in the partition, or returns "" if it does.
func (p Placement) Violation(key []byte) string {
	if p.Holds(key) {
		return ""
	}
	return fmt.Sprintf("key belongs in partition %d of the table, not %d: use Kafka's default murmur2 partitioner "+
		"(leat.KeyPartitioner; librdkafka: partitioner=murmur2_random)", KeyPartition(key, p.Partitions), p.Partition)
}

// KeyPartition returns the partition that Kafka's default partitioner chooses for a key: its
// positive murmur2 hash modulo n. For a nil key it returns -1, which means any partition.
func KeyPartition(key []byte, n int32) int32 {
	if key == nil {
		return -1
	}
	return int32(murmur2(key)&0x7fffffff) % n
}
