package broker

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/admin"
	"github.com/leatlog/leat/internal/cluster/appends"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/updates"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Broker serves the parts of Kafka's protocol that the Log's API does not cover.
type Broker struct {
	core      *core.Core
	joiner    *join.Joiner
	health    *health.Monitor
	replicas  *replicas.Manager
	appender  *appends.Appender
	admission *updates.Admission
	groups    *coordinators.Groups
	members   *admin.Members
}

// New returns a Broker.
func New(c *core.Core, joiner *join.Joiner, health *health.Monitor, replicas *replicas.Manager, appender *appends.Appender, admission *updates.Admission, groups *coordinators.Groups, members *admin.Members) *Broker {
	return &Broker{core: c, joiner: joiner, health: health, replicas: replicas, appender: appender, admission: admission, groups: groups, members: members}
}

var _ engine.Broker = (*Broker)(nil)

// SettleLeaders implements engine.Broker.
func (br *Broker) SettleLeaders(ctx context.Context) { br.health.SettleLeaders(ctx) }

// Describe implements engine.Broker.
func (br *Broker) Describe(listener string) kafkatype.Cluster {
	img := br.core.Machine.Image()
	k := kafkatype.Cluster{ID: br.joiner.ClusterID(), Controller: core.KafkaNode(br.health.CurrentLeader(raftmeta.MetadataShard).Node)}
	for b := range img.Brokers() {
		host, port, err := net.SplitHostPort(listen.ClientAddr(img, b, listener))
		if err != nil { // there is no address
			k.Unlisted = append(k.Unlisted, int32(b.ID))
			if k.Controller == int32(b.ID) {
				k.Controller = int32(br.core.Self) // clients send admin requests there, and every node serves them
			}
			continue
		}
		n, _ := strconv.Atoi(port)
		node := kafkatype.Node{ID: int32(b.ID), Host: host, Port: int32(n), Rack: b.Rack}
		if b.Live() {
			k.Nodes = append(k.Nodes, node)
		} else {
			k.Down = append(k.Down, node)
		}
	}
	return k
}

// Placements returns the placement of each of a topic's partitions. Partitions of one shard share
// their slices.
func (br *Broker) Placements(topic engine.TopicID) []kafkatype.Placement {
	t := br.core.TopicByID(topic)
	if t == nil {
		return nil
	}
	partitions := t.Partitions()
	img := br.core.Machine.Image() // loaded after the partitions, so that it has the topic's shards
	by := make(map[base.ShardID]kafkatype.Placement)
	all := make([]kafkatype.Placement, len(partitions))
	for i, part := range partitions {
		shard := part.Shard
		p, ok := by[shard]
		if !ok {
			p = br.health.Placement(img, shard)
			by[shard] = p
		}
		all[i] = p
	}
	return all
}

// Locate returns a partition's leader and its local replica.
func (br *Broker) Locate(part engine.Partition) (kafkatype.Location, error) {
	p := core.PartitionOf(part)
	at := p.Leader()
	l := kafkatype.Location{Leader: core.KafkaNode(at.Node), Epoch: at.Epoch()}
	if at.Node == br.core.Self && br.isOutdated(p.Shard) {
		return kafkatype.Location{Leader: kafkatype.NoNode, Epoch: at.Epoch()}, nil
	}
	if r := p.Here(); r != nil && (at.Node == br.core.Self || p.Complete() != nil && br.keepsUp(at)) {
		l.Replica = local.Replica{Partition: r}
	} else if at.Node == br.core.Self {
		l.Leader = kafkatype.NoNode // the partition is not created yet
	}
	if at.Node == br.core.Self {
		l.InSync = func() []int32 {
			return slices.DeleteFunc(br.replicas.Readable(p.Shard), func(n int32) bool { return !br.core.May(base.NodeID(n), eligibility.ServeReads) })
		}
	}
	return l, nil
}

// isOutdated reports whether this node must assume that a shard has another leader. While an fsync hangs, it
// learns of a successor only from other nodes, whose reports may be lost.
func (br *Broker) isOutdated(shard base.ShardID) bool {
	if br.core.May(br.core.Self, eligibility.TrustItsMetadata) {
		return false
	}
	s := br.core.Machine.Image().Shard(shard)
	return s != nil && len(s.Replicas) > 1
}

// leaderlessMax is how long a follower serves fetches without a leader. It is longer than an election.
const leaderlessMax = 3 * time.Second

// keepsUp reports whether this node's follower can expect a shard's new records. Otherwise it must reject
// fetches, because clients stay with a broker that responds without an error.
func (br *Broker) keepsUp(at routing.Leadership) bool {
	if at.Node == 0 {
		return br.core.Leaders.LeaderlessFor(at.Shard) < leaderlessMax
	}
	return br.core.May(br.core.Self, eligibility.ServeReads|eligibility.Replicate)
}

// Resting implements engine.Broker. A cluster node has no unopened partitions.
func (br *Broker) Resting(engine.Partition) (kafkatype.Resting, bool) {
	return kafkatype.Resting{}, false
}

// AppendHere stores batches in partitions that this node leads. It does not retain the batches: a
// proposal is a copy.
func (br *Broker) AppendHere(ctx context.Context, batches []*kafkatype.Append, timeout time.Duration, hooks storetype.AppendHooks) error {
	ctx, cancel := context.WithTimeout(ctx, min(max(timeout, time.Millisecond), br.core.AppendTimeout()))
	defer cancel()
	type sent struct {
		a       *kafkatype.Append
		pending *multiraft.PendingAppend
	}
	all := make([]sent, 0, len(batches))
	for _, a := range batches {
		p := a.Replica.(local.Replica).Partition
		a.Partition = p
		if a.AcksAll {
			a.Err = br.health.CheckStoredInSync(p)
			if a.Err != nil {
				continue
			}
		}
		from := coordinators.NodeOfUpdater(a.Updater)
		if err := br.admission.AdmitTransaction(from); err != nil {
			a.Err = &kafkatype.Error{Code: kafkatype.NotEnoughReplicas, Text: err.Error()} // the sender retries
			continue
		}
		if a.Update != nil {
			a.Err = br.core.KafkaError(p.Shard(), br.admission.AdmitUpdate(from, p, a.Update, a.Batch))
			if a.Err != nil {
				continue
			}
		}
		pending, err := br.appender.ProposeBatch(ctx, p.Shard(), p.ID(), a.Epoch, &a.Append)
		a.Err = br.core.KafkaError(p.Shard(), err)
		if err == nil {
			all = append(all, sent{a, pending})
		}
	}
	if hooks.Enqueued != nil {
		hooks.Enqueued()
	}
	for _, s := range all {
		s.a.Err = br.core.KafkaError(store.PartitionOf(s.a.Partition).Shard(), appends.Await(ctx, s.pending, &s.a.Append))
	}
	return nil
}

// ReadBarrier waits until replicas have applied all acknowledged writes.
func (br *Broker) ReadBarrier(ctx context.Context, replicas []kafkatype.Replica) []error {
	byShard := make(map[base.ShardID]*error)
	for _, r := range replicas {
		byShard[r.(local.Replica).Shard()] = new(error)
	}
	var all sync.WaitGroup
	for id, err := range byShard {
		if len(byShard) == 1 {
			*err = br.core.Barrier(ctx, id)
		} else {
			all.Go(func() { *err = br.core.Barrier(ctx, id) })
		}
	}
	all.Wait()
	errs := make([]error, len(replicas))
	for i, r := range replicas {
		errs[i] = *byShard[r.(local.Replica).Shard()]
	}
	return errs
}

// NodeID implements engine.Broker.
func (br *Broker) NodeID() int32 { return int32(br.core.Self) }

// CoordinatorOf returns the node that coordinates a group.
func (br *Broker) CoordinatorOf(ctx context.Context, group string) (int32, error) {
	p, err := br.groups.GroupPartition(ctx, group)
	if err != nil {
		return 0, errors.Join(kafkatype.ErrCoordinatorNotAvailable, err)
	}
	br.health.SettleLeaders(ctx)
	at := br.health.AwaitAdvertisedLeader(ctx, p.Shard)
	if at.Node == 0 {
		return 0, kafkatype.ErrCoordinatorNotAvailable
	}
	return int32(at.Node), nil
}
