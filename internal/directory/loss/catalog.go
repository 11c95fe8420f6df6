package loss

import (
	"errors"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/raftmeta"
)

// catalog has the topics and configs of a directory, from its settings or from a node's metadata.
type catalog struct {
	node    Node // nil if the Log is standalone
	topics  map[string]topic
	names   map[base.PartitionID]base.TopicPartition
	configs raftmeta.ConfigSet
}

type topic struct {
	id         engine.TopicID
	partitions []raftmeta.Partition // their Shard is 0 if the Log is standalone
}

// errUnopened is returned for a directory whose topics are in a form that only Open understands.
var errUnopened = errors.New("the directory has not been opened since its backup or recovery; open it once, then repeat the salvage")

func (a *acceptance) loadCatalog() error {
	a.topics, a.names = make(map[string]topic), make(map[base.PartitionID]base.TopicPartition)
	var id identity.Identity
	v, ok, err := a.store.Get(identity.Setting)
	if ok {
		id, err = identity.Parse(v)
	}
	if err != nil {
		return err
	}
	switch record, err := backup.Load(a.store); {
	case err != nil:
		return err
	case record != nil, id.Rejoins:
		return errUnopened
	case id.ClusterID != "":
		return a.loadMetadata()
	}
	topics, configs, err := standalone.ReadCatalog(a.store)
	for _, t := range topics {
		var partitions []raftmeta.Partition
		for _, id := range t.PartitionIDs {
			partitions = append(partitions, raftmeta.Partition{ID: id})
		}
		a.add(t.Name, topic{t.ID, partitions})
	}
	a.configs = configs
	return err
}

func (a *acceptance) loadMetadata() (err error) {
	a.node, err = a.opts.OpenNode(a.store)
	if err != nil {
		return err
	}
	img := a.node.Image()
	for t := range img.Topics() {
		a.add(t.Name, topic{engine.TopicID(t.ID), t.Partitions})
	}
	a.configs = img.ConfigSet()
	return nil
}

func (c *catalog) add(name string, t topic) {
	c.topics[name] = t
	for number, p := range t.partitions {
		c.names[p.ID] = base.TopicPartition{Topic: name, Partition: int32(number)}
	}
}
