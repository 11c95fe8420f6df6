package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// A Log that was alone becomes the first node of a cluster with all that it has: the cluster begins with
// this node alone, and the other seeds join. Until then its directory is what it was. One write makes it
// the node's, with the metadata's first command, which is proposed until the metadata has it.

// foundingSetting has that command as long as the metadata may lack it.
const foundingSetting = "cluster-founding"

// founding is what a cluster is to begin with.
type founding struct {
	command *raftmeta.Found
	held    *engine.Holdings
	// shards has the partitions of each of the command's.
	shards [][]store.AdoptedPartition
}

// moveTopics is how to take topics along where a cluster cannot begin with them.
const moveTopics = "open an empty directory instead, and copy the topics as docs/coming-from-kafka.md has it under \"To move a topic over\""

// newFounding makes of what a directory holds the beginning of a cluster, or tells why it cannot be one.
func (c *Node) newFounding(h *engine.Holdings) (*founding, error) {
	refuse := func(format string, args ...any) error {
		return &engine.DirectoryError{Dir: c.dir, Rule: "it has the topics of a Log without a cluster, " + fmt.Sprintf(format, args...)}
	}
	if c.cfg.Join {
		return nil, refuse("and Join is for an empty one: %s", moveTopics)
	}
	f := &founding{held: h}
	f.command = &raftmeta.Found{
		Bootstrap: raftmeta.Bootstrap{ClusterID: cmp.Or(c.cfg.ClusterID, h.ClusterID, c.proposal), Founders: []raftmeta.NodeID{c.self},
			ShardsPerFactor: c.cfg.ShardsPerFactor, DefaultReplicationFactor: c.cfg.GrowTo},
		MetadataVersion: raftmeta.MetadataV3,
		FirstShard:      c.machine.Image().NextShard(),
		NextPartition:   h.NextPartition, NextProducerID: h.NextProducerID,
	}
	shared := cmp.Or(c.cfg.ShardsPerFactor, raftmeta.DefaultSettings().ShardsPerFactor)
	var common []int // the places of those shards
	turn := 0
	for _, t := range h.Topics {
		if n, err := strconv.Atoi(t.Properties["max.message.bytes"]); err == nil && n > c.MaxBatchBytes() {
			return nil, refuse("and max.message.bytes of topic %q is %d, but %d is the most in a cluster: open it without Config.Cluster once more, and lower that", t.Name, n, c.MaxBatchBytes())
		}
		topic := &raftmeta.Topic{Name: t.Name, ID: t.ID, Internal: t.Name == engine.OffsetsTopic || t.Name == engine.TransactionsTopic,
			Configs: stored(t.Properties), CreatedMs: t.Created.UnixMilli()}
		own, _ := strconv.Atoi(topic.Configs[raftmeta.ConfigDedicatedShards]) // what is stored was checked
		first := len(f.shards)
		for i, id := range t.PartitionIDs {
			at := 0
			switch {
			case own > 0:
				if at = first + i%own; i < own {
					f.add(t.ID)
				}
			case len(common) < shared:
				at = len(f.shards)
				common = append(common, at)
				f.add(raftmeta.TopicID{})
			default:
				at = common[turn%shared]
				turn++
			}
			f.shards[at] = append(f.shards[at], store.AdoptedPartition{ID: id, Table: t.Properties["leat.table"] == "true", Epoch: h.LeaderEpoch})
			topic.Partitions = append(topic.Partitions, raftmeta.Partition{ID: id, Shard: f.command.FirstShard + base.ShardID(at)})
		}
		f.command.Topics = append(f.command.Topics, topic)
	}
	for _, r := range h.Configured {
		own := *r
		if r.Resource == raftmeta.NodeResource(engine.AloneID) {
			own.Resource = raftmeta.NodeResource(c.self)
		}
		f.command.Configured = append(f.command.Configured, &own)
		f.command.MetadataVersion = max(f.command.MetadataVersion, access.MetadataVersion(own.Resource))
	}
	body := raftmeta.EncodeCommand(f.command)
	if most := c.MaxBatchBytes(); len(body) > most { // it goes to others in one frame
		return nil, refuse("and what is to be known of them takes %d bytes, of %d at most: %s", len(body), most, moveTopics)
	}
	// What the metadata would refuse it refuses here.
	if err := raftmeta.NewMachineAt(c.cfg.Numbers).ApplyCommand(1, body).Err(); err != nil {
		return nil, refuse("which cannot be a cluster's: %v", err)
	}
	return f, nil
}

func (f *founding) add(owner raftmeta.TopicID) {
	f.command.Shards = append(f.command.Shards, owner)
	f.shards = append(f.shards, nil)
}

// holds tells whether this node is to begin a cluster with what it has.
func (c *Node) holds() bool { return c.founding != nil }

// checkFounding returns an error if the cluster cannot begin with what this node has: if there is one, or
// another node has topics too.
func (b *bootstrapper) checkFounding(formed, fresh []greeting) error {
	rival := b.rival
	for _, g := range fresh {
		if g.reply.Holds {
			rival = g.Node
		}
	}
	switch {
	case len(formed) > 0:
		return &engine.DirectoryError{Dir: b.dir, Rule: fmt.Sprintf("it has the topics of a Log without a cluster, and its seeds have formed cluster %q already, which cannot take them: %s", formed[0].reply.ClusterID, moveTopics)}
	case rival != 0:
		return &engine.DirectoryError{Dir: b.dir, Rule: fmt.Sprintf("it has the topics of a Log without a cluster, and so has that of node %d: a cluster begins with those of one node. Start all others with empty directories; to take their topics along, see docs/coming-from-kafka.md under \"To move a topic over\"", rival)}
	}
	return nil
}

// foundWith makes the directory that of the only node of a new cluster, in one write.
func (c *Node) foundWith(f *founding) error {
	began := c.clock.Now()
	partitions := 0
	err := c.settleWith(func(n *identity) {
		n.ClusterID, n.Founders, n.Replica = f.command.ClusterID, []member{{c.self, c.cfg.RaftAddr}}, 1
	}, func(tx *store.Tx) error {
		for i, ids := range f.shards {
			partitions += len(ids)
			if err := replication.AdoptShard(tx, f.command.FirstShard+base.ShardID(i), c.cfg.RaftAddr, ids); err != nil {
				return f.explain(err)
			}
		}
		for _, name := range f.held.Settings {
			if err := tx.Delete(name); err != nil {
				return err
			}
		}
		return tx.Set(foundingSetting, raftmeta.EncodeCommand(f.command))
	})
	if err != nil {
		return err
	}
	c.logger.Info("cluster formed with what this node had", "cluster", f.command.ClusterID,
		"topics", len(f.held.Topics), "partitions", partitions, "took", c.clock.Now().Sub(began))
	return nil
}

// explain names the partition that an error is about as people know it.
func (f *founding) explain(err error) error {
	var e *store.AdoptError
	if !errors.As(err, &e) {
		return err
	}
	for _, t := range f.held.Topics {
		for i, id := range t.PartitionIDs {
			if id == e.Partition {
				return fmt.Errorf("leat: a cluster cannot begin with topic %q partition %d, and the directory stays as it was; without Config.Cluster it opens with the rest: %w", t.Name, i, e.Err)
			}
		}
	}
	return err
}

// bootstrapWith gives the metadata what the cluster begins with, if it begins with something.
func (c *Node) bootstrapWith(ctx context.Context) (done bool, err error) {
	body, ok, err := c.store.Get(foundingSetting)
	if err != nil || !ok {
		return false, err
	}
	cmd, err := raftmeta.DecodeCommand(body)
	if err != nil {
		return false, fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, foundingSetting, err)
	}
	_, _, err = c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.ClusterID() != "" {
			return nil, nil
		}
		return cmd, nil
	})
	if err != nil {
		return false, err
	}
	return true, c.store.Update(func(tx *store.Tx) error { return tx.Delete(foundingSetting) })
}
