package raftmeta

import (
	"fmt"
	"maps"
	"slices"
)

const (
	topicNameBytesMax = 249 // Kafka's limit

	// TopicPartitionsMax is the maximum number of partitions in a topic.
	TopicPartitionsMax = 100_000
)

// NewShard describes a shard that a command creates. The new shards of a command get consecutive
// IDs, starting at its FirstShard.
type NewShard struct {
	// Dedicated restricts the shard to partitions of the command's topic.
	Dedicated bool
	// Nodes lists the nodes of the replicas, in order of leader preference.
	Nodes []NodeID
}

func putNewShards(e *encoder, shards []NewShard) {
	list(e, shards, func(e *encoder, s NewShard) {
		e.bool(s.Dedicated)
		numbers(e, s.Nodes)
	})
}

func takeNewShards(d *decoder) []NewShard {
	return takeList(d, 2, func(d *decoder) NewShard {
		return NewShard{Dedicated: d.bool(), Nodes: takeNumbers[NodeID](d)}
	})
}

// CreateTopic creates a topic with a given placement. Use [PlanCreateTopic] to build it.
type CreateTopic struct {
	Name      string
	ID        TopicID
	Internal  bool
	Configs   map[string]string
	Factor    int
	CreatedMs int64

	// FirstShard must equal the Image's NextShard. It is ignored if NewShards is empty.
	FirstShard ShardID
	NewShards  []NewShard
	// Shards holds the shard of each partition: an existing shard or one of NewShards.
	Shards []ShardID
}

func (*CreateTopic) header() (Kind, byte, MetadataVersion) { return KindCreateTopic, 1, MetadataV1 }

func (c *CreateTopic) encode(e *encoder) {
	e.string(c.Name)
	e.id(c.ID)
	e.bool(c.Internal)
	putConfigs(e, c.Configs)
	e.uvarint(uint64(c.Factor))
	e.varint(c.CreatedMs)
	e.uvarint(uint64(c.FirstShard))
	putNewShards(e, c.NewShards)
	numbers(e, c.Shards)
}

func decodeCreateTopic(d *decoder) *CreateTopic {
	return &CreateTopic{
		Name:       d.string(),
		ID:         d.id(),
		Internal:   d.bool(),
		Configs:    takeConfigs(d),
		Factor:     int(d.int32()),
		CreatedMs:  d.varint(),
		FirstShard: takeNumber[ShardID](d),
		NewShards:  takeNewShards(d),
		Shards:     takeNumbers[ShardID](d),
	}
}

func (c *CreateTopic) apply(img *Image, result *Result) *Error {
	switch {
	case c.Name == "" || len(c.Name) > topicNameBytesMax:
		return reject(InvalidRequest, "topic name %q must have 1 to %d bytes", c.Name, topicNameBytesMax)
	case c.ID == TopicID{}:
		return reject(InvalidRequest, "topic %q has no id", c.Name)
	case c.Factor < 1 || c.Factor > replicationFactorMax:
		return reject(InvalidRequest, "topic %q: replication factor %d must be between 1 and %d", c.Name, c.Factor, replicationFactorMax)
	case img.Topic(c.Name) != nil:
		return reject(TopicExists, "topic %q already exists", c.Name)
	case img.TopicByID(c.ID) != nil:
		return reject(TopicExists, "topic id %v is in use by topic %q", c.ID, img.TopicByID(c.ID).Name)
	case img.wasDeleted(c.ID):
		return reject(UnknownTopic, "topic %q was already created with this id and has been deleted", c.Name)
	}
	if err := checkConfigs(c.Name, c.Configs); err != nil {
		return err
	}
	t := &Topic{Name: c.Name, ID: c.ID, Internal: c.Internal, Configs: maps.Clone(c.Configs), Factor: c.Factor, CreatedMs: c.CreatedMs}
	return img.extend(t, c.FirstShard, c.NewShards, c.Shards, result)
}

// extend creates the new shards and adds partitions, in new and existing shards, to t, which must
// not be published yet.
func (img *Image) extend(t *Topic, firstShard ShardID, made []NewShard, shards []ShardID, result *Result) *Error {
	if n := len(t.Partitions) + len(shards); len(shards) == 0 || n > TopicPartitionsMax {
		return reject(InvalidRequest, "topic %q with %d partitions cannot add %d: at least one must be added, and the total must not exceed %d", t.Name, len(t.Partitions), len(shards), TopicPartitionsMax)
	}
	if len(made) > 0 {
		if firstShard != img.nextShard {
			return reject(Stale, "topic %q: other shards were created concurrently", t.Name)
		}
		result.FirstShard = firstShard
	}
	for _, n := range made {
		if err := checkNodes(n.Nodes); err != nil {
			return err
		}
		for _, node := range n.Nodes {
			if _, err := img.present(node); err != nil {
				return reject(Stale, "topic %q: %s", t.Name, err.Message)
			}
		}
		kind, owner := ShardShared, TopicID{}
		if n.Dedicated {
			kind, owner = ShardDedicated, t.ID
		}
		img.putShard(newShard(img.nextShard, kind, owner, n.Nodes))
		img.nextShard++
	}
	result.FirstPartition = img.nextPartition
	old := len(t.Partitions)
	t.Partitions = slices.Grow(slices.Clip(t.Partitions), len(shards))
	for _, id := range shards {
		if s := img.Shard(id); s == nil || s.Kind == ShardMetadata || (s.Kind == ShardDedicated && s.Topic != t.ID) {
			return reject(Stale, "topic %q: shard %d is not available to the topic", t.Name, id)
		}
		t.Partitions = append(t.Partitions, Partition{ID: img.nextPartition, Shard: id})
		img.nextPartition++
	}
	t.Version++
	img.putTopic(t)
	img.addPartitions(t, old)
	return nil
}

// DeleteTopic deletes a topic, its partitions and its dedicated shards.
type DeleteTopic struct {
	ID TopicID
}

func (*DeleteTopic) header() (Kind, byte, MetadataVersion) { return KindDeleteTopic, 1, MetadataV1 }

func (c *DeleteTopic) encode(e *encoder) { e.id(c.ID) }

func (c *DeleteTopic) apply(img *Image, _ *Result) *Error {
	t, err := img.known(c.ID)
	if err != nil {
		return err
	}
	img.removePartitions(t)
	for _, p := range t.Partitions {
		if s := img.Shard(p.Shard); s != nil && s.Kind == ShardDedicated {
			img.shards = img.shards.without(s.ID)
		}
	}
	img.topics = img.topics.without(t.Name)
	img.topicIDs = without(img.topicIDs, TopicID.compare, t.ID)
	if img.settings.MetadataVersion >= MetadataV3 {
		img.noteDeleted(t.ID)
	}
	return nil
}

// known returns the topic with the given ID, or an UnknownTopic error.
func (img *Image) known(id TopicID) (*Topic, *Error) {
	t := img.TopicByID(id)
	if t == nil {
		return nil, reject(UnknownTopic, "unknown topic id %v", id)
	}
	return t, nil
}

// AddPartitions adds partitions to a topic. Use [PlanAddPartitions] to build it.
type AddPartitions struct {
	Topic TopicID
	// Count is the topic's partition count before the change.
	Count int

	FirstShard ShardID // as in CreateTopic
	NewShards  []NewShard
	Shards     []ShardID
}

func (*AddPartitions) header() (Kind, byte, MetadataVersion) { return KindAddPartitions, 1, MetadataV1 }

func (c *AddPartitions) encode(e *encoder) {
	e.id(c.Topic)
	e.uvarint(uint64(c.Count))
	e.uvarint(uint64(c.FirstShard))
	putNewShards(e, c.NewShards)
	numbers(e, c.Shards)
}

func decodeAddPartitions(d *decoder) *AddPartitions {
	return &AddPartitions{
		Topic:      d.id(),
		Count:      int(d.int32()),
		FirstShard: takeNumber[ShardID](d),
		NewShards:  takeNewShards(d),
		Shards:     takeNumbers[ShardID](d),
	}
}

func (c *AddPartitions) apply(img *Image, result *Result) *Error {
	t, err := img.known(c.Topic)
	if err != nil {
		return err
	}
	if len(t.Partitions) != c.Count {
		return reject(Stale, "topic %q has %s now, not %d", t.Name, plural(len(t.Partitions), "partition"), c.Count)
	}
	changed := *t
	return img.extend(&changed, c.FirstShard, c.NewShards, c.Shards, result)
}

// SetTopicConfigs sets and deletes topic configs. A name that is in both Set and Delete is set. The
// caller must validate names and values.
type SetTopicConfigs struct {
	Topic TopicID
	// Version is the Topic.Version that the change was planned on, or 0 for any version.
	Version uint64
	Set     map[string]string
	Delete  []string
}

func (*SetTopicConfigs) header() (Kind, byte, MetadataVersion) {
	return KindSetTopicConfigs, 1, MetadataV1
}

func (c *SetTopicConfigs) encode(e *encoder) {
	e.id(c.Topic)
	e.uvarint(c.Version)
	putConfigs(e, c.Set)
	list(e, c.Delete, (*encoder).string)
}

func decodeSetTopicConfigs(d *decoder) *SetTopicConfigs {
	return &SetTopicConfigs{Topic: d.id(), Version: d.uvarint(), Set: takeConfigs(d), Delete: takeList(d, 1, (*decoder).string)}
}

func (c *SetTopicConfigs) apply(img *Image, _ *Result) *Error {
	t, err := img.known(c.Topic)
	if err != nil {
		return err
	}
	if c.Version != 0 && c.Version != t.Version {
		return reject(Stale, "topic %q was modified concurrently: it has version %d, not %d", t.Name, t.Version, c.Version)
	}
	changed := *t
	changed.Configs = c.change(t.Configs)
	if err := checkConfigs(t.Name, changed.Configs); err != nil {
		return err
	}
	if maps.Equal(changed.Configs, t.Configs) {
		return nil
	}
	changed.Version++
	img.putTopic(&changed)
	return nil
}

// change returns a copy of configs with the command applied, or nil if the result is empty.
func (c *SetTopicConfigs) change(configs map[string]string) map[string]string {
	changed := make(map[string]string, len(configs)+len(c.Set))
	maps.Copy(changed, configs)
	for _, name := range c.Delete {
		delete(changed, name)
	}
	maps.Copy(changed, c.Set)
	if len(changed) == 0 {
		return nil
	}
	return changed
}

// topicConfigsMax and topicConfigsBytesMax limit a topic's configs, because a topic is a single
// snapshot record.
const (
	topicConfigsMax      = 1000
	topicConfigsBytesMax = 1 << 20
)

func checkConfigs(owner string, configs map[string]string) *Error {
	bytes := 0
	for name, value := range configs { // the sum is independent of iteration order
		bytes += len(name) + len(value)
	}
	if len(configs) > topicConfigsMax || bytes > topicConfigsBytesMax {
		return reject(InvalidRequest, "%q would have %s of %d bytes; the limits are %d configs and %d bytes", owner, plural(len(configs), "config"), bytes, topicConfigsMax, topicConfigsBytesMax)
	}
	return nil
}

// String describes the command for logging.
func (c *CreateTopic) String() string {
	return fmt.Sprintf("create topic %q with %s, replication factor %d and %s", c.Name, plural(len(c.Shards), "partition"), c.Factor, plural(len(c.NewShards), "new shard"))
}
