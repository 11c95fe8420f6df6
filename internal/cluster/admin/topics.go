package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Topics creates, alters, deletes and describes topics.
type Topics struct {
	core   *core.Core
	health *health.Monitor
	placer placer
}

// NewTopics returns the node's Topics.
func NewTopics(c *core.Core, health *health.Monitor) *Topics {
	return &Topics{core: c, health: health, placer: placer{core: c, planning: make(chan struct{}, 1)}}
}

var _ engine.Topics = (*Topics)(nil)

// topicVersion returns the metadata version that a topic needs, or 0.
func (ta *Topics) topicVersion(name string, s engine.Settings) raftmeta.MetadataVersion {
	switch {
	case streamkey.IsShape(s.Properties[topicconfig.KeyShapeProperty]):
		return core.StreamsVersion
	case name == engine.SchedulesTopic:
		return core.JobControlVersion
	case s.Properties[engine.RemoteStorageProperty] == "true":
		return core.TieredStorageVersion
	case s.Properties[topicconfig.RowTTLProperty] != "":
		return core.RowExpiryVersion
	case name == engine.TransactionsTopic, ta.core.Host.Rules(&engine.Topic{Name: name, Settings: s}).Table:
		return core.TransactionsVersion
	}
	return 0
}

// CreateTopic implements engine.Topics.
func (ta *Topics) CreateTopic(ctx context.Context, n engine.NewTopic, validateOnly bool) error {
	if err := ta.core.RequireVersion(ctx, ta.topicVersion(n.Name, n.Settings)); err != nil {
		return engine.WithTopic(n.Name, err)
	}
	req := raftmeta.CreateTopicRequest{
		Name: n.Name, ID: n.ID, Internal: n.Internal, Partitions: n.Number,
		ReplicationFactor: n.Factor, // 0 is the cluster's default
		Configs:           core.StoredProperties(n.Properties),
		CreatedMs:         ta.core.Clock.Now().UnixMilli(),
		Placement:         n.Placement,
	}
	decide := func(img *raftmeta.Image) (raftmeta.Command, error) {
		cmd, err := raftmeta.PlanCreateTopic(img, req)
		if err == nil && validateOnly {
			err = engine.ErrValidateOnly
		}
		return cmd, err
	}
	err := ta.placer.commit(ctx, decide)
	if errors.Is(err, raftmeta.NotEnoughBrokers) && awaitNodes(ctx, ta.core, req.ReplicationFactor) {
		err = ta.placer.commit(ctx, decide)
	}
	if err != nil {
		return mapTopicError(n.Name, err)
	}
	t := ta.core.TopicByID(n.ID)
	if t == nil {
		return engine.WithTopic(n.Name, engine.ErrTopicDeleted)
	}
	ta.core.PropagateTopic(ctx, t)
	return nil
}

// awaitNodes waits until enough nodes are eligible for a replication factor, in case some are only
// starting or briefly fenced. It reports whether there are enough.
func awaitNodes(ctx context.Context, c *core.Core, factor int) bool {
	ctx, cancel := context.WithTimeout(ctx, core.ReadyTimeout)
	defer cancel()
	w := c.Machine.Watch(nil)
	defer w.Close()
	for {
		img := c.Machine.Image()
		known, active := 0, 0
		for b := range img.Brokers() {
			known++
			if b.Eligible() {
				active++
			}
		}
		want := cmp.Or(factor, img.Settings().DefaultReplicationFactor)
		switch {
		case active >= want:
			return true
		case max(known, len(c.Config.Seeds)) < want: // the seeds of a new cluster may not have registered yet
			return false
		}
		if _, err := w.Next(ctx); err != nil {
			return false
		}
	}
}

// AlterTopic implements engine.Topics.
func (ta *Topics) AlterTopic(ctx context.Context, id engine.TopicID, fn func(engine.Settings) (engine.Settings, error)) error {
	name := ""
	err := ta.core.ChangeVersioned(ctx, func(img *raftmeta.Image) (raftmeta.Command, raftmeta.MetadataVersion, error) {
		now := img.TopicByID(id)
		if now == nil {
			return nil, 0, engine.ErrTopicDeleted
		}
		name = now.Name
		factor := img.ReplicationFactor(now)
		to, err := fn(engine.Settings{Partitions: len(now.Partitions), Factor: factor, Properties: now.Configs})
		if err != nil {
			return nil, 0, err
		}
		if to.Factor != factor {
			return nil, 0, engine.WithTopic(name, &engine.ConfigError{Property: "replication.factor", Value: strconv.Itoa(to.Factor),
				Rule: "cannot be altered as a topic config; use SetReplicationFactor"})
		}
		if is := ta.core.IsTable(now); is != ta.core.Host.Rules(&engine.Topic{Name: name, Settings: to}).Table {
			return nil, 0, engine.WithTopic(name, &engine.ConfigError{Property: "leat.table", Value: strconv.FormatBool(!is),
				Rule: "cannot be altered in a cluster: create another topic and copy the records"})
		}
		cmd := &raftmeta.SetTopicConfigs{Topic: now.ID, Version: now.Version, Set: core.StoredProperties(to.Properties)}
		for name := range now.Configs {
			if _, stays := cmd.Set[name]; !stays && properties.Topic(name) != nil { // keep properties from newer versions
				cmd.Delete = append(cmd.Delete, name)
			}
		}
		return cmd, ta.topicVersion(name, to), nil
	})
	return mapTopicError(name, err)
}

// AddPartitions implements engine.Topics.
func (ta *Topics) AddPartitions(ctx context.Context, id engine.TopicID, total func(int) (int, error)) error {
	name := ""
	err := ta.placer.commit(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		now := img.TopicByID(id)
		if now == nil {
			return nil, engine.ErrTopicDeleted
		}
		name = now.Name
		n, err := total(len(now.Partitions))
		if err != nil {
			return nil, err
		}
		return raftmeta.PlanAddPartitions(img, now.Name, n)
	})
	if t := ta.core.TopicByID(id); err == nil && t != nil {
		ta.core.PropagateTopic(ctx, t)
	}
	return mapTopicError(name, err)
}

// DeleteTopic implements engine.Topics.
func (ta *Topics) DeleteTopic(ctx context.Context, id engine.TopicID) error {
	_, err := ta.core.ChangeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.TopicByID(id) == nil {
			return nil, engine.ErrTopicDeleted
		}
		return &raftmeta.DeleteTopic{ID: id}, nil
	})
	return mapTopicError("", err)
}

// A block of producer ids is moved to one of producerIDRanges at random. producerIDRange exceeds what a cluster
// allocates in its life, so blocks do not overlap.
const producerIDRanges, producerIDRange = 1 << 16, 1 << 36

// ReserveProducerIDs implements engine.Topics. After a rollback of all nodes to disk snapshots, the metadata allocates
// blocks again whose producers may still run. If two producers shared an id, the batches of one would be dropped as
// duplicates of the other's.
func (ta *Topics) ReserveProducerIDs(ctx context.Context) (first int64, err error) {
	res, err := ta.core.ChangeTopics(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.AllocateProducerIDs{BrokerEpoch: ta.core.BrokerEpoch()}, nil
	})
	first = res.FirstProducerID
	if first < 1<<62 {
		first += rand.Int64N(producerIDRanges) * producerIDRange
	}
	return first, mapTopicError("", err)
}

// mapTopicError maps a metadata rejection to the errors that all engines share.
func mapTopicError(topic string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raftmeta.TopicExists):
		return engine.WithTopic(topic, engine.ErrTopicExists)
	case errors.Is(err, raftmeta.UnknownTopic):
		return engine.ErrTopicDeleted
	case errors.Is(err, raftmeta.NotEnoughBrokers):
		// The message names the topic once. The last verb wraps err without printing it.
		why := strings.TrimPrefix(err.Error(), fmt.Sprintf("raftmeta: topic %q: ", topic))
		return engine.WithTopic(topic, fmt.Errorf("%w: %s%.0w", engine.ErrTooFewNodes, why, err))
	}
	return err
}

// ReplicationFactor implements engine.Topics. Shard reassignments can change the result.
func (ta *Topics) ReplicationFactor(topic engine.TopicID) int {
	img := ta.core.Machine.Image()
	if now := img.TopicByID(topic); now != nil {
		return img.ReplicationFactor(now)
	}
	return img.Settings().DefaultReplicationFactor
}

// MaxBatchBytes implements engine.Topics. A batch must fit in one inter-node frame.
func (ta *Topics) MaxBatchBytes() int { return core.MaxBatchBytes }

// Infos implements engine.Topics.
func (ta *Topics) Infos(ctx context.Context, topic engine.TopicID, stored bool) ([]engine.Info, error) {
	t := ta.core.TopicByID(topic)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	parts := t.Partitions()
	if stored {
		parts = slices.DeleteFunc(slices.Clone(parts), func(p *core.Partition) bool { return p.Here() == nil })
	}
	infos, errs := make([]engine.Info, len(parts)), make([]error, len(parts))
	var asked errgroup.Group
	asked.SetLimit(64)
	for i, p := range parts {
		if stored {
			infos[i] = ta.info(p, p.LogStart(), p.HighWatermark())
			continue
		}
		asked.Go(func() error {
			infos[i], errs[i] = ta.Info(ctx, p)
			if errs[i] != nil {
				infos[i] = engine.Info{Number: p.Number, MaxTimestamp: -1}
			}
			return nil
		})
	}
	_ = asked.Wait() // the errors are in errs
	return infos, errors.Join(errs...)
}

// Info is engine.Partition.Info for p.
func (ta *Topics) Info(ctx context.Context, p *core.Partition) (engine.Info, error) {
	low, hw, err := p.Bounds(ctx)
	if err != nil {
		return engine.Info{}, err
	}
	low, hw = p.Learn(low, hw)
	i := ta.info(p, low, hw)
	if local := p.Here(); local != nil {
		i.MaxTimestamp, err = local.AwaitMaxTimestamp(ctx)
	}
	return i, err
}

func (ta *Topics) info(p *core.Partition, low, hw base.Offset) engine.Info {
	i := engine.Info{Number: p.Number, LogStart: low, HighWatermark: hw, Records: p.Records(), Bytes: p.SizeBytes(), MaxTimestamp: p.MaxTimestamp()}
	i.Leader, i.Replicas = ta.leaderAndReplicas(p)
	return i
}

// leaderAndReplicas returns the partition's leader, 0 if there is none, and its replicas in leader
// preference order.
func (ta *Topics) leaderAndReplicas(p *core.Partition) (leader uint64, replicas []uint64) {
	if s := ta.core.Machine.Image().Shard(p.Shard); s != nil {
		for _, n := range health.PreferredOrder(s) {
			replicas = append(replicas, uint64(n))
		}
	}
	return uint64(ta.health.CurrentLeader(p.Shard).Node), replicas
}
