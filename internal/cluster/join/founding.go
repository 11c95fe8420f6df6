package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/placement"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// A standalone Log can become the first node of a cluster and keep its data: it bootstraps a
// single-node cluster, and the other seeds join. The directory is unchanged until one atomic write
// converts it and stores the first metadata command, which is then proposed until it is applied.

// foundingSetting stores that command until the metadata is known to have it.
const foundingSetting = "cluster-founding"

// founding is the initial state of a cluster bootstrapped from a standalone Log.
type founding struct {
	command *raftmeta.Found
	held    *engine.StandaloneState
	// shards holds the partitions of each of command.Shards.
	shards [][]store.AdoptedPartition
}

// moveTopics is the advice for topics that cannot be converted.
const moveTopics = "open an empty directory instead, and copy the topics as described in docs/how-to/coming-from-kafka.md " +
	"under \"Migrate a topic\""

// newFounding plans the conversion of a standalone directory, or returns the reason that it is
// impossible.
func (j *Joiner) newFounding(h *engine.StandaloneState) (*founding, error) {
	reject := func(format string, args ...any) error {
		return &engine.DirectoryError{Dir: j.core.Dir, Rule: "directory has the topics of a standalone Log, " + fmt.Sprintf(format, args...)}
	}
	if j.core.Config.Join {
		return nil, reject("but Join (--join) requires an empty directory: %s", moveTopics)
	}
	f := &founding{held: h}
	f.command = &raftmeta.Found{
		Bootstrap: raftmeta.Bootstrap{ClusterID: cmp.Or(j.core.Config.ClusterID, h.ClusterID, j.proposal), Founders: []raftmeta.NodeID{j.core.Self},
			ShardsPerFactor: j.core.Config.ShardsPerFactor, DefaultReplicationFactor: j.core.Config.GrowTo},
		MetadataVersion: raftmeta.MetadataVersionMax,
		FirstShard:      j.core.Machine.Image().NextShard(),
		NextPartition:   h.NextPartition, NextProducerID: h.NextProducerID,
	}
	shared := cmp.Or(j.core.Config.ShardsPerFactor, raftmeta.DefaultSettings().ShardsPerFactor)
	var common []int           // indexes of the shared shards
	var loads []placement.Load // of the same
	rotation := 0
	for _, t := range h.Topics {
		if n, err := strconv.Atoi(t.Properties["max.message.bytes"]); err == nil && n > core.MaxBatchBytes {
			return nil, reject("and max.message.bytes of topic %q is %d, above the cluster limit of %d: open the directory without "+
				"Config.Cluster (--node-id) and lower the value", t.Name, n, core.MaxBatchBytes)
		}
		topic := &raftmeta.Topic{Name: t.Name, ID: t.ID, Internal: t.Name == engine.OffsetsTopic || t.Name == engine.TransactionsTopic,
			Configs: core.StoredProperties(t.Properties), CreatedMs: t.Created.UnixMilli()}
		own, _ := strconv.Atoi(topic.Configs[raftmeta.ConfigDedicatedShards]) // stored values were validated
		sizes, err := j.sizesOf(t.PartitionIDs)
		if err != nil {
			return nil, engine.WithTopic(t.Name, err)
		}
		first, policy, start := len(f.shards), engine.PlacementOf(t.Name, j.core.Config.Spread), placement.First(loads, shared)
		for i, id := range t.PartitionIDs {
			at := 0
			if own > 0 {
				at = first + i%own
				if i < own {
					f.add(t.ID)
				}
			} else {
				n := policy.Shard(start, i, shared) // some shard is at or below the mean, so there is a start
				if n < 0 {
					n, rotation = rotation%shared, rotation+1
				}
				if n == len(common) {
					common, loads = append(common, len(f.shards)), append(loads, placement.Load{})
					f.add(raftmeta.TopicID{})
				}
				at, loads[n] = common[n], placement.Load{Partitions: loads[n].Partitions + 1, Bytes: loads[n].Bytes + sizes[i]}
			}
			f.shards[at] = append(f.shards[at], store.AdoptedPartition{ID: id, Table: t.Properties["leat.table"] == "true", Epoch: h.LeaderEpoch})
			topic.Partitions = append(topic.Partitions, raftmeta.Partition{ID: id, Shard: f.command.FirstShard + base.ShardID(at)})
		}
		f.command.Topics = append(f.command.Topics, topic)
	}
	for _, r := range h.Configured {
		own := *r
		if r.Resource == raftmeta.NodeResource(engine.StandaloneID) {
			own.Resource = raftmeta.NodeResource(j.core.Self)
		}
		f.command.Configured = append(f.command.Configured, &own)
	}
	body := raftmeta.EncodeCommand(f.command)
	if most := core.MaxBatchBytes; len(body) > most { // the command must fit in one frame
		return nil, reject("and their metadata takes %d bytes, above the limit of %d: %s", len(body), most, moveTopics)
	}
	// Dry-run the command, to fail before the directory changes.
	if err := raftmeta.NewMachineAt(j.core.Config.Numbers).ApplyCommand(1, body).Err(); err != nil {
		return nil, reject("which are invalid in a cluster: %v", err)
	}
	return f, nil
}

// sizesOf returns the sizes of standalone partitions. One that cannot be read counts as empty here, and is
// reported when it is converted.
func (j *Joiner) sizesOf(ids []base.PartitionID) ([]int64, error) {
	sizes := make([]int64, len(ids))
	return sizes, j.core.Store.Peek(ids, func(i int, p store.Peek, _ error) { sizes[i] = p.Bytes })
}

func (f *founding) add(owner raftmeta.TopicID) {
	f.command.Shards = append(f.command.Shards, owner)
	f.shards = append(f.shards, nil)
}

// hasStandaloneTopics reports whether this node will bootstrap a cluster from its standalone
// topics.
func (j *Joiner) hasStandaloneTopics() bool { return j.founding != nil }

// checkFounding returns an error if the cluster cannot be bootstrapped from this node's topics,
// because it already exists or another node also has topics.
func (b *bootstrapPlanner) checkFounding(formed, fresh []helloResult) error {
	rival := b.otherHolder
	for _, g := range fresh {
		if g.reply.Holds {
			rival = g.Node
		}
	}
	switch {
	case len(formed) > 0:
		return &engine.DirectoryError{Dir: b.dir, Rule: fmt.Sprintf("directory has the topics of a standalone Log, but the seeds have already formed cluster %q, which "+
			"cannot import them: %s", formed[0].reply.ClusterID, moveTopics)}
	case rival != 0:
		return &engine.DirectoryError{Dir: b.dir, Rule: fmt.Sprintf("directory has the topics of a standalone Log, and so does the directory of node %d: a cluster can "+
			"be bootstrapped from only one. Start all other nodes with empty directories; to migrate their "+
			"topics, see docs/how-to/coming-from-kafka.md under \"Migrate a topic\"", rival)}
	}
	return nil
}

// foundWith atomically converts the directory to that of a new single-node cluster.
func (j *Joiner) foundWith(f *founding) error {
	began := j.core.Clock.Now()
	partitions := 0
	err := j.updateIdentityWith(func(n *identity.Identity) {
		n.ClusterID, n.Founders, n.Replica = f.command.ClusterID, []identity.Member{{Node: j.core.Self, RaftAddr: j.core.Config.RaftAddr}}, 1
	}, func(tx *store.Tx) error {
		for i, ids := range f.shards {
			partitions += len(ids)
			if err := multiraft.AdoptShard(tx, f.command.FirstShard+base.ShardID(i), j.core.Config.RaftAddr, ids); err != nil {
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
	j.core.Logger.Info("cluster formed from standalone topics", "cluster", f.command.ClusterID,
		"topics", len(f.held.Topics), "partitions", partitions, "took", j.core.Clock.Now().Sub(began))
	return nil
}

// explain adds the topic name and partition number to a store.AdoptError.
func (f *founding) explain(err error) error {
	var e *store.AdoptError
	if !errors.As(err, &e) {
		return err
	}
	for _, t := range f.held.Topics {
		for i, id := range t.PartitionIDs {
			if id == e.Partition {
				return fmt.Errorf("leat: cannot convert topic %q partition %d for a cluster; the directory is unchanged, and the other "+
					"partitions are usable without Config.Cluster (--node-id): %w", t.Name, i, e.Err)
			}
		}
	}
	return err
}

// bootstrapWith proposes the stored founding command, if there is one.
func (j *Joiner) bootstrapWith(ctx context.Context) (done bool, err error) {
	body, ok, err := j.core.Store.Get(foundingSetting)
	if err != nil || !ok {
		return false, err
	}
	cmd, err := raftmeta.DecodeCommand(body)
	if err != nil {
		return false, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, foundingSetting, err)
	}
	_, _, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.ClusterID() != "" {
			return nil, nil
		}
		return cmd, nil
	})
	if err != nil {
		return false, err
	}
	return true, j.core.Store.Update(func(tx *store.Tx) error { return tx.Delete(foundingSetting) })
}
