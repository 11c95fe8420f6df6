package replication

import (
	"iter"
	"maps"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/wire/properties"
)

// node implements plug.Node, whose methods are not part of the API of Config.
type node struct{ cfg *Config }

var _ plug.Node = node{}

func (n node) ID() base.NodeID { return base.NodeID(n.cfg.NodeID) }

// WithID also changes the node's id among the seeds.
func (n node) WithID(id base.NodeID) plug.Source {
	c := *n.cfg
	c.NodeID = uint64(id)
	if addr, ok := c.Seeds[n.cfg.NodeID]; ok {
		c.Seeds = maps.Clone(c.Seeds)
		delete(c.Seeds, n.cfg.NodeID)
		c.Seeds[c.NodeID] = addr
	}
	return &c
}

func (n node) Bootstrap() (replicationFactor, shardsPerFactor int) {
	return n.cfg.ReplicationFactor, n.cfg.ShardsPerFactor
}

func (n node) Properties() iter.Seq2[string, string] {
	return properties.Describe("Cluster.", n.cfg.withDefaults())
}

func (node) DefaultProperties() iter.Seq2[string, string] {
	return node{new(Config)}.Properties()
}

func (n node) Validate() error { return n.cfg.validate() }
