package raftmeta

import (
	"cmp"
	"slices"
)

// Forget recovers a cluster that has lost its metadata quorum. It removes the nodes whose
// directories are lost, and each Raft group continues with the one replica that a forced
// reconfiguration has already made its only member. The replication factor is then restored
// automatically; see [PlanGrowth].
//
// A shard with no surviving replica keeps its lost replicas. Its partitions are unavailable until
// their topics are deleted; see [PlanReplaceLost].
type Forget struct {
	Nodes []NodeID
	// Kept lists the surviving replicas, including the metadata replica, sorted by shard.
	Kept []KeptReplica
	// NextShard, NextPartition and NextProducerID are the lowest IDs that may be allocated, because
	// the surviving metadata may lack the latest allocations.
	NextShard      ShardID
	NextPartition  PartitionID
	NextProducerID int64
}

// KeptReplica is a replica that has become the only member of its Raft group.
type KeptReplica struct {
	Shard   ShardID
	Replica ReplicaID
	// NextReplica is the first replica ID that the group has not used.
	NextReplica ReplicaID
}

func (k *KeptReplica) encode(e *encoder) {
	e.uvarint(uint64(k.Shard))
	e.uvarint(uint64(k.Replica))
	e.uvarint(uint64(k.NextReplica))
}

func decodeKeptReplica(d *decoder) KeptReplica {
	return KeptReplica{Shard: takeNumber[ShardID](d), Replica: takeNumber[ReplicaID](d), NextReplica: takeNumber[ReplicaID](d)}
}

func (*Forget) header() (Kind, byte, MetadataVersion) { return KindForget, 1, MetadataV1 }

func (c *Forget) encode(e *encoder) {
	numbers(e, c.Nodes)
	list(e, c.Kept, func(e *encoder, k KeptReplica) { k.encode(e) })
	e.uvarint(uint64(c.NextShard))
	e.uvarint(uint64(c.NextPartition))
	e.varint(c.NextProducerID)
}

func decodeForget(d *decoder) *Forget {
	return &Forget{
		Nodes:          takeNumbers[NodeID](d),
		Kept:           takeList(d, 3, decodeKeptReplica),
		NextShard:      takeNumber[ShardID](d),
		NextPartition:  takeNumber[PartitionID](d),
		NextProducerID: d.varint(),
	}
}

// Done reports whether img already reflects the command.
func (c *Forget) Done(img *Image) bool {
	// An interrupted removal leaves a removed node with its metadata replica.
	if meta := img.Shard(MetadataShard); meta != nil && slices.ContainsFunc(meta.Replicas, func(r Replica) bool { return slices.Contains(c.Nodes, r.Node) }) {
		return false
	}
	return !slices.ContainsFunc(c.Nodes, func(n NodeID) bool {
		b := img.Broker(n)
		return b == nil || !b.Removed
	})
}

func (c *Forget) apply(img *Image, _ *Result) *Error {
	if len(c.Nodes) == 0 {
		return reject(InvalidRequest, "no lost nodes specified")
	}
	if err := checkDistinct(c.Nodes); err != nil {
		return err
	}
	if c.Done(img) {
		return nil
	}
	for s := range img.Shards() {
		n := s.clone()
		n.Target, n.Observers, n.Before = nil, nil, nil
		i, ok := slices.BinarySearchFunc(c.Kept, s.ID, func(k KeptReplica, id ShardID) int { return cmp.Compare(k.Shard, id) })
		if ok {
			k := c.Kept[i]
			r, known := s.Replica(k.Replica)
			if !known || !r.State.Runs() || slices.Contains(c.Nodes, r.Node) {
				return reject(InvalidRequest, "shard %d has no replica %d on a surviving node", s.ID, k.Replica)
			}
			n.Replicas = []Replica{{Node: r.Node, ID: r.ID, State: ReplicaVoter}}
			n.Preferred = []NodeID{r.Node}
			n.NextReplica = max(n.NextReplica, k.NextReplica)
		} else {
			if s.Kind == ShardMetadata {
				return reject(InvalidRequest, "no surviving metadata replica")
			}
			n.abandon()
		}
		n.Factor = len(n.Preferred)
		img.putShard(n)
	}
	for _, id := range c.Nodes {
		b := Broker{ID: id} // an initial member that never registered
		if old := img.Broker(id); old != nil {
			b = *old
		}
		b.Removed, b.Fenced, b.Draining = true, true, false
		img.putBroker(&b)
		img.configured = without(img.configured, Resource.compare, NodeResource(id))
	}
	// Exclude builds that do not support quorum-loss recovery.
	img.settings.MetadataVersion = max(img.settings.MetadataVersion, MetadataV3)
	if to := img.settings.DefaultReplicationFactor; to > 1 {
		img.settings.GrowTo, img.settings.DefaultReplicationFactor = to, 1
	}
	img.nextShard = max(img.nextShard, c.NextShard)
	img.nextPartition = max(img.nextPartition, c.NextPartition)
	img.nextProducerID = max(img.nextProducerID, c.NextProducerID)
	return nil
}

// abandon replaces the shard's replicas with one lost replica for each node in Preferred.
func (s *Shard) abandon() {
	var lost []Replica
	for _, r := range s.Replicas {
		if slices.Contains(s.Preferred, r.Node) && !slices.ContainsFunc(lost, func(l Replica) bool { return l.Node == r.Node }) {
			lost = append(lost, Replica{Node: r.Node, ID: r.ID, State: ReplicaLost})
		}
	}
	s.Replicas = lost
}
