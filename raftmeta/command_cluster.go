package raftmeta

import (
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base/buildinfo"
)

// Bootstrap is the first command of a new cluster and sets its ID. Repeating it with the same ID is
// a no-op.
type Bootstrap struct {
	// ClusterID is 1 to 64 bytes long. Kafka uses 22 characters of base64.
	ClusterID string
	// Founders lists the initial members of the metadata Raft group, which have replica IDs 1, 2,
	// ... in this order.
	Founders []NodeID
	// ShardsPerFactor, DefaultReplicationFactor and MinInsyncReplicas are the initial Settings.
	// Zero selects the default.
	ShardsPerFactor          int
	DefaultReplicationFactor int
	MinInsyncReplicas        int
}

const clusterIDBytesMax = 64

func (*Bootstrap) header() (Kind, byte, MetadataVersion) { return KindBootstrap, 1, MetadataV1 }

func (c *Bootstrap) encode(e *encoder) {
	e.string(c.ClusterID)
	numbers(e, c.Founders)
	e.uvarint(uint64(c.ShardsPerFactor))
	e.uvarint(uint64(c.DefaultReplicationFactor))
	e.uvarint(uint64(c.MinInsyncReplicas))
}

func decodeBootstrap(d *decoder) *Bootstrap {
	return &Bootstrap{
		ClusterID:                d.string(),
		Founders:                 takeNumbers[NodeID](d),
		ShardsPerFactor:          int(d.int32()),
		DefaultReplicationFactor: int(d.int32()),
		MinInsyncReplicas:        int(d.int32()),
	}
}

func (c *Bootstrap) apply(img *Image, _ *Result) *Error {
	if c.ClusterID == "" || len(c.ClusterID) > clusterIDBytesMax {
		return reject(InvalidRequest, "cluster id %q must have 1 to %d bytes", c.ClusterID, clusterIDBytesMax)
	}
	if img.clusterID == c.ClusterID {
		return nil
	}
	if img.clusterID != "" {
		return reject(AlreadyBootstrapped, "cluster already has id %q, not %q", img.clusterID, c.ClusterID)
	}
	if err := checkNodes(c.Founders); err != nil {
		return err
	}
	for _, set := range []SetClusterSetting{
		{SettingShardsPerFactor, uint64(c.ShardsPerFactor)},
		{SettingDefaultReplicationFactor, uint64(c.DefaultReplicationFactor)},
		{SettingMinInsyncReplicas, uint64(c.MinInsyncReplicas)},
	} {
		if set.Value != 0 {
			if err := set.set(img); err != nil {
				return err
			}
		}
	}
	img.clusterID = c.ClusterID
	img.putShard(newShard(MetadataShard, ShardMetadata, TopicID{}, c.Founders))
	return nil
}

// newShard returns a shard with the given initial members. The first is the preferred leader.
func newShard(id ShardID, kind ShardKind, topic TopicID, nodes []NodeID) *Shard {
	s := &Shard{
		ID: id, Kind: kind, Topic: topic, Factor: len(nodes),
		Initial: slices.Clone(nodes), Preferred: slices.Clone(nodes), NextReplica: 1, Version: 1,
	}
	for _, node := range nodes {
		s.add(node, ReplicaVoter)
	}
	return s
}

// checkNodes rejects a node list that is empty or too long, or has a duplicate or invalid ID.
func checkNodes(nodes []NodeID) *Error {
	if len(nodes) == 0 || len(nodes) > replicationFactorMax {
		return reject(InvalidRequest, "%s: the count must be between 1 and %d", plural(len(nodes), "replica"), replicationFactorMax)
	}
	return checkDistinct(nodes)
}

func checkDistinct(nodes []NodeID) *Error {
	sorted := slices.Sorted(slices.Values(nodes))
	for i, node := range sorted {
		if node == 0 || node > NodeIDMax {
			return reject(InvalidRequest, "node id %d must be between 1 and %d", node, NodeIDMax)
		}
		if i > 0 && sorted[i-1] == node {
			return reject(InvalidRequest, "node %d is listed twice", node)
		}
	}
	return nil
}

// SetClusterSetting sets one of the Settings. The metadata version can only increase, and only to a
// version that every broker supports. A node that does not support it halts.
type SetClusterSetting struct {
	Setting Setting
	Value   uint64
}

func (*SetClusterSetting) header() (Kind, byte, MetadataVersion) {
	return KindSetClusterSetting, 1, MetadataV1
}

func (c *SetClusterSetting) encode(e *encoder) {
	e.byte(byte(c.Setting))
	e.uvarint(c.Value)
}

func (c *SetClusterSetting) apply(img *Image, _ *Result) *Error { return c.set(img) }

func (c *SetClusterSetting) set(img *Image) *Error {
	if c.Setting.highest() == 0 {
		return reject(Unsupported, "unknown setting %d", uint8(c.Setting))
	}
	if c.Value == 0 || c.Value > c.Setting.highest() {
		return reject(InvalidRequest, "%v is %d, but must be between 1 and %d", c.Setting, c.Value, c.Setting.highest())
	}
	switch c.Setting {
	case SettingShardsPerFactor:
		img.settings.ShardsPerFactor = int(c.Value)
	case SettingDefaultReplicationFactor:
		if v := int(c.Value); v != img.settings.GrowTo || v == img.settings.DefaultReplicationFactor {
			img.settings.GrowTo = 0 // another factor was requested, or PlanGrowth has finished its second pass
		} else {
			// Nodes that have not seen this change may still plan shards with one replica. Make
			// those commands Stale.
			img.nextShard++
		}
		img.settings.DefaultReplicationFactor = int(c.Value)
	case SettingMinInsyncReplicas:
		img.settings.MinInsyncReplicas = int(c.Value)
	case SettingMetadataVersion:
		v := MetadataVersion(c.Value)
		if v < img.settings.MetadataVersion {
			return reject(UnsupportedVersion, "cannot downgrade metadata version from %d to %d", img.settings.MetadataVersion, v)
		}
		for b := range img.Brokers() {
			if v < b.MinVersion || v > b.MaxVersion {
				return reject(UnsupportedVersion, "node %d (%s) supports metadata versions %d to %d, not %d", b.ID, buildinfo.Describe(b.Software), b.MinVersion, b.MaxVersion, v)
			}
		}
		img.settings.MetadataVersion = v
	}
	return nil
}

// AllocateProducerIDs allocates the next block of ProducerIDBlock producer IDs to a broker. No ID
// is allocated twice, even if the broker does not use it.
type AllocateProducerIDs struct {
	BrokerEpoch
}

func (*AllocateProducerIDs) header() (Kind, byte, MetadataVersion) {
	return KindAllocateProducerIDs, 1, MetadataV1
}

func (c *AllocateProducerIDs) apply(img *Image, result *Result) *Error {
	if _, err := c.broker(img); err != nil {
		return err
	}
	if img.nextProducerID > math.MaxInt64-ProducerIDBlock {
		return reject(Exhausted, "producer ids exhausted")
	}
	result.FirstProducerID = img.nextProducerID
	img.nextProducerID += ProducerIDBlock
	return nil
}
