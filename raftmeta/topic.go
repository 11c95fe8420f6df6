package raftmeta

import (
	"maps"
	"slices"
)

// A Topic is a named set of partitions. It is immutable, including its map.
type Topic struct {
	Name string
	ID   TopicID
	// Internal is true for topics that leat itself uses.
	Internal bool
	// Configs holds the topic's config overrides, keyed by Kafka property name. This package does
	// not validate the values.
	Configs map[string]string
	// Factor is the replication factor at creation. A partition's current factor is that of its
	// shard.
	Factor int
	// CreatedMs is the creation time in Unix milliseconds, by the clock of the node that handled
	// the request.
	CreatedMs int64
	// Partitions is indexed by partition number.
	Partitions []Partition
	// Version increases with every change to the topic.
	Version uint64
}

// A Partition is the location of one partition of a topic.
type Partition struct {
	// ID identifies the partition cluster-wide. It is never reused.
	ID PartitionID
	// Shard is the shard that replicates the partition.
	Shard ShardID
}

// A PartitionRef identifies a partition by topic and number.
type PartitionRef struct {
	Topic  TopicID
	Number int32 // within the topic
}

func (t *Topic) encode(e *encoder) {
	e.string(t.Name)
	e.id(t.ID)
	e.bool(t.Internal)
	putConfigs(e, t.Configs)
	e.uvarint(uint64(t.Factor))
	e.varint(t.CreatedMs)
	list(e, t.Partitions, func(e *encoder, p Partition) {
		e.uvarint(uint64(p.ID))
		e.uvarint(uint64(p.Shard))
	})
	e.uvarint(t.Version)
}

func decodeTopic(d *decoder) *Topic {
	return &Topic{
		Name:      d.string(),
		ID:        d.id(),
		Internal:  d.bool(),
		Configs:   takeConfigs(d),
		Factor:    int(d.int32()),
		CreatedMs: d.varint(),
		Partitions: takeList(d, 2, func(d *decoder) Partition {
			return Partition{ID: takeNumber[PartitionID](d), Shard: takeNumber[ShardID](d)}
		}),
		Version: d.uvarint(),
	}
}

// putConfigs appends a map in key order.
func putConfigs(e *encoder, configs map[string]string) {
	list(e, slices.Sorted(maps.Keys(configs)), func(e *encoder, name string) {
		e.string(name)
		e.string(configs[name])
	})
}

// takeConfigs reads a map written by putConfigs. An empty map is returned as nil.
func takeConfigs(d *decoder) map[string]string {
	n := d.count(2)
	if n == 0 {
		return nil
	}
	configs := make(map[string]string)
	last := ""
	for i := range n {
		name, value := d.string(), d.string()
		if !d.Failed() && i > 0 && name <= last {
			d.fail("configs out of order")
		}
		if d.Failed() {
			return nil
		}
		configs[name], last = value, name
	}
	return configs
}
