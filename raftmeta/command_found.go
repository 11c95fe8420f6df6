package raftmeta

import (
	"maps"
	"slices"
)

// Found is a Bootstrap for a cluster that starts on one node, with the data of a standalone Log or
// with none. All shards start on that node, which is the only initial member. The replication factor
// then grows automatically; see [PlanGrowth].
type Found struct {
	// Bootstrap holds the replication factor that partitions get once there are enough nodes.
	Bootstrap
	// MetadataVersion is the initial version. It must be at least MetadataV3 and cover all imported
	// state.
	MetadataVersion MetadataVersion

	// Shards holds the owning topic of each shard, or the zero ID for a shared shard. Shard IDs are
	// consecutive from FirstShard, which must equal the Image's NextShard.
	FirstShard ShardID
	Shards     []TopicID
	Topics     []*Topic
	// Configured lists the resources that have configs. Their Changed fields are ignored.
	Configured []*Configured

	NextPartition  PartitionID
	NextProducerID int64
}

func (*Found) header() (Kind, byte, MetadataVersion) { return KindFound, 1, MetadataV1 }

func (c *Found) encode(e *encoder) {
	c.Bootstrap.encode(e)
	e.uvarint(uint64(c.MetadataVersion))
	e.uvarint(uint64(c.FirstShard))
	list(e, c.Shards, func(e *encoder, id TopicID) { e.id(id) })
	list(e, c.Topics, func(e *encoder, t *Topic) { t.encode(e) })
	list(e, c.Configured, func(e *encoder, c *Configured) { c.encode(e) })
	e.uvarint(uint64(c.NextPartition))
	e.varint(c.NextProducerID)
}

func decodeFound(d *decoder) *Found {
	return &Found{
		Bootstrap:       *decodeBootstrap(d),
		MetadataVersion: takeNumber[MetadataVersion](d),
		FirstShard:      takeNumber[ShardID](d),
		Shards:          takeList(d, len(TopicID{}), func(d *decoder) TopicID { return d.id() }),
		Topics:          takeList(d, 2, decodeTopic),
		Configured:      takeList(d, 2, decodeConfigured),
		NextPartition:   takeNumber[PartitionID](d),
		NextProducerID:  d.varint(),
	}
}

func (c *Found) apply(img *Image, result *Result) *Error {
	if img.clusterID != "" && img.clusterID == c.ClusterID {
		return nil
	}
	if err := c.Bootstrap.apply(img, result); err != nil {
		return err
	}
	switch {
	case len(c.Founders) != 1:
		return reject(InvalidRequest, "bootstrap from a standalone log requires exactly one initial member, not %d", len(c.Founders))
	case c.MetadataVersion < MetadataV3:
		return reject(InvalidRequest, "bootstrap from a standalone log requires metadata version %d or later, not %d", MetadataV3, c.MetadataVersion)
	case c.FirstShard != img.nextShard:
		return reject(InvalidRequest, "first shard id must be %d, not %d", img.nextShard, c.FirstShard)
	}
	img.settings.MetadataVersion = c.MetadataVersion
	img.settings.GrowTo, img.settings.DefaultReplicationFactor = img.settings.DefaultReplicationFactor, 1
	if img.settings.GrowTo == 1 {
		img.settings.GrowTo = 0
	}
	for _, owner := range c.Shards {
		kind := ShardShared
		if owner != (TopicID{}) {
			kind = ShardDedicated
		}
		img.putShard(newShard(img.nextShard, kind, owner, c.Founders))
		img.nextShard++
	}
	img.nextPartition = max(img.nextPartition, c.NextPartition)
	img.nextProducerID = max(img.nextProducerID, c.NextProducerID)
	seen := make(map[PartitionID]struct{})
	for _, t := range c.Topics {
		if err := img.importTopic(t, seen); err != nil {
			return err
		}
	}
	for _, r := range c.Configured {
		switch {
		case img.Configured(r.Resource) != nil || len(r.Configs) == 0:
			return reject(InvalidRequest, "configs of %q are duplicated or empty", r.Name)
		case img.configured.len() >= configuredMax:
			return reject(Exhausted, "limit of %d groups, users and other resources with their own configs reached", configuredMax)
		}
		if err := checkConfigs(r.Name, r.Configs); err != nil {
			return err
		}
		img.putConfigured(&Configured{Resource: r.Resource, Configs: maps.Clone(r.Configs), Changed: img.index})
	}
	return nil
}

// importTopic adds a topic whose partitions are already assigned, and records their IDs in seen.
func (img *Image) importTopic(t *Topic, seen map[PartitionID]struct{}) *Error {
	switch {
	case t.Name == "" || len(t.Name) > topicNameBytesMax:
		return reject(InvalidRequest, "topic name %q must have 1 to %d bytes", t.Name, topicNameBytesMax)
	case t.ID == TopicID{} || img.Topic(t.Name) != nil || img.TopicByID(t.ID) != nil:
		return reject(InvalidRequest, "topic %q is duplicated or has no id", t.Name)
	case len(t.Partitions) == 0 || len(t.Partitions) > TopicPartitionsMax:
		return reject(InvalidRequest, "topic %q has %d partitions, but must have between 1 and %d", t.Name, len(t.Partitions), TopicPartitionsMax)
	}
	if err := checkConfigs(t.Name, t.Configs); err != nil {
		return err
	}
	for _, p := range t.Partitions {
		s := img.Shard(p.Shard)
		if _, twice := seen[p.ID]; twice || p.ID >= img.nextPartition ||
			s == nil || s.Kind == ShardMetadata || s.Kind == ShardDedicated && s.Topic != t.ID {
			return reject(InvalidRequest, "topic %q: partition %d in shard %d is duplicated or invalid, or the shard is not available to the topic", t.Name, p.ID, p.Shard)
		}
		seen[p.ID] = struct{}{}
	}
	n := *t
	n.Factor, n.Version = 1, 1
	n.Configs, n.Partitions = maps.Clone(t.Configs), slices.Clone(t.Partitions)
	img.putTopic(&n)
	img.addPartitions(&n, 0)
	return nil
}
