package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/controller"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/repair"
	"github.com/leatlog/leat/internal/cluster/replicas"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Members administers the cluster's nodes and replication factors, and describes the cluster.
type Members struct {
	core     *core.Core
	joiner   *join.Joiner
	health   *health.Monitor
	disks    *health.Disks
	replicas *replicas.Manager
	surveyor *controller.Surveyor
	repairer *repair.Repairer
	removing chan struct{} // capacity 1; held by commitRemoval
}

// NewMembers returns the node's Members.
func NewMembers(c *core.Core, joiner *join.Joiner, health *health.Monitor, disks *health.Disks, replicas *replicas.Manager, surveyor *controller.Surveyor, repairer *repair.Repairer) *Members {
	return &Members{core: c, joiner: joiner, health: health, disks: disks, replicas: replicas, surveyor: surveyor, repairer: repairer,
		removing: make(chan struct{}, 1)}
}

var _ engine.Members = (*Members)(nil)

// CheckReady implements engine.Members.
func (ma *Members) CheckReady(ctx context.Context) error {
	if err := ma.health.CheckQuorum(ctx); err != nil {
		return err
	}
	return ma.replicas.CheckCaughtUp(ctx)
}

// RemoveNode permanently removes a drained node from the cluster. Its id is rejected from then on,
// and the node must be stopped if it is running.
func (ma *Members) RemoveNode(ctx context.Context, node uint64) error {
	img, err := ma.commitRemoval(ctx, base.NodeID(node))
	if err == nil && base.NodeID(node) != ma.core.Self { // a removed node receives no more metadata
		ma.awaitVoterReplaced(ctx, img, base.NodeID(node))
	} else if err == nil && len(img.Shard(raftmeta.MetadataShard).Replicas) == 2 {
		// The other node needs this one's vote to remove it, and the caller stops this node next.
		_ = base.Sleep(ctx, base.SystemClock{}, voterHandoffTimeout) // the node is removed either way
	}
	if rejected, ok := errors.AsType[*raftmeta.Error](err); ok && rejected.Code == raftmeta.HasReplicas {
		err = ma.whyNotRemoved(rejected, base.NodeID(node))
	}
	return nodeError(node, err)
}

// commitRemoval marks a node as removed, unless the quorum needs it. Calls are serialized, or each check would count
// the votes that the others remove.
func (ma *Members) commitRemoval(ctx context.Context, node base.NodeID) (*raftmeta.Image, error) {
	select {
	case ma.removing <- struct{}{}:
		defer func() { <-ma.removing }()
	case <-ctx.Done():
		return nil, ma.core.OrClosed(ctx.Err())
	}
	if err := ma.replicas.CheckRemoval(ctx, node); err != nil {
		return nil, err
	}
	_, img, err := ma.core.ChangeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.RemoveBroker{Node: node}, nil
	})
	return img, err
}

// voterHandoffTimeout bounds how long RemoveNode waits for the node to be replaced as a metadata
// voter. That takes a second or two unless the replacement is down.
const voterHandoffTimeout = 5 * time.Second

// awaitVoterReplaced waits until node, which img shows as removed, has left the metadata shard.
// Until then, losing one more voter may cost the quorum. The node is removed either way, so a
// timeout only logs a warning.
func (ma *Members) awaitVoterReplaced(ctx context.Context, img *raftmeta.Image, node base.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, voterHandoffTimeout)
	defer cancel()
	defer context.AfterFunc(ma.core.Changing, cancel)()
	w := ma.core.Machine.Watch(img)
	defer w.Close()
	for {
		meta := img.Shard(raftmeta.MetadataShard)
		if _, has := meta.On(node); !has && !meta.Moving() {
			return
		}
		d, err := w.Next(ctx)
		if err != nil {
			ma.core.Logger.Warn("node removed, but the metadata quorum is still being reconfigured; stop no other node until that completes", "peer", node, "err", err)
			return
		}
		img = d.To
	}
}

// SetDefaultReplicationFactor changes the cluster's default replication factor, 1 to 64. The factor
// applies to new topics that specify none, and to all partitions that have the former default,
// including group offsets and topics that set it explicitly.
//
// It returns once the replica moves have started; they interrupt neither writes nor reads, and
// ClusterInfo reports their progress. Moves started before an error continue, and repeating the
// call starts the rest. It can be called on any node.
//
// The error is a *engine.ConfigError, engine.ErrTooFewNodes if factor exceeds the number of live,
// non-draining nodes, engine.ErrNoCluster, engine.ErrClosed or ctx's error.
func (ma *Members) SetDefaultReplicationFactor(ctx context.Context, factor int) error {
	err := ma.setDefaultFactor(ctx, factor)
	for errors.Is(err, raftmeta.NotEnoughBrokers) && awaitNodes(ctx, ma.core, factor) { // a node may be briefly fenced
		err = ma.setDefaultFactor(ctx, factor)
	}
	if errors.Is(err, raftmeta.NotEnoughBrokers) {
		return fmt.Errorf("%w: %w", engine.ErrTooFewNodes, err)
	}
	return err
}

// FinalizeUpgrade implements engine.Members.
func (ma *Members) FinalizeUpgrade(ctx context.Context) error {
	before := ma.core.Machine.Image().Settings().MetadataVersion
	err := ma.core.RequireVersion(ctx, raftmeta.MetadataVersionMax)
	if err == nil && before < raftmeta.MetadataVersionMax {
		ma.core.Logger.Info("upgrade finalized", "metadata_version", raftmeta.MetadataVersionMax, "before", before)
	}
	return err
}

// setDefaultFactor changes the shards one at a time, and the default for new topics last.
func (ma *Members) setDefaultFactor(ctx context.Context, factor int) error {
	old := ma.core.Machine.Image().Settings().DefaultReplicationFactor
	for done := false; !done; {
		_, _, err := ma.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			cmd, err := raftmeta.PlanDefaultReplicationFactor(img, old, factor)
			done = cmd == nil
			return cmd, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// SetReplicationFactor changes the replication factor of a topic with dedicated shards. It returns
// once the change has started; ClusterInfo reports progress. Partitions in a shared shard have that
// shard's factor, and the error then names another topic in the shard. SetDefaultReplicationFactor
// also changes shared shards.
func (ma *Members) SetReplicationFactor(ctx context.Context, topic string, factor int) error {
	t := ma.core.Machine.Image().Topic(topic)
	if t == nil {
		return engine.WithTopic(topic, engine.ErrUnknownTopic)
	}
	var shards []base.ShardID
	for _, p := range t.Partitions {
		if !slices.Contains(shards, p.Shard) {
			shards = append(shards, p.Shard)
		}
	}
	img := ma.core.Machine.Image()
	for _, id := range shards {
		for _, ref := range img.PartitionsOf(id) {
			if ref.Topic != t.ID {
				return engine.WithTopic(topic, &engine.ConfigError{Property: "replication.factor", Value: fmt.Sprint(factor),
					Rule: fmt.Sprintf("cannot be altered: shard %d is shared with topic %q; Log.SetDefaultReplicationFactor changes all shards that have the default factor", id, img.TopicByID(ref.Topic).Name)})
			}
		}
	}
	for _, id := range shards {
		_, _, err := ma.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			m, err := raftmeta.PlanReplicationFactor(img, id, factor)
			if m == nil || err != nil {
				return nil, err
			}
			return m, nil
		})
		if err != nil {
			return mapTopicError(topic, err)
		}
	}
	return nil
}

func nodeError(node uint64, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, raftmeta.UnknownNode) {
		return fmt.Errorf("leat: node %d is not in the cluster; Log.ClusterInfo lists the nodes%.0w", node, err)
	}
	return fmt.Errorf("leat: node %d: %w", node, err)
}

// View implements engine.Members.
func (ma *Members) View() (engine.View, error) {
	img, stopped := ma.core.Machine.Image(), ma.core.Raft.Err()
	if ma.joiner.Removed() {
		stopped = engine.ErrNodeRemoved
	}
	return engine.View{Self: ma.core.Self, Alarm: ma.repairer.Alarm(), FullDisks: ma.disks.Alerts(img), NoQuorum: ma.health.NoQuorum(), Image: img, Usage: ma.surveyor.Usage(), Transfers: viewTransfers(ma.core.Transport.Transfers()),
		RaftAddr: ma.joiner.Locations().Resolve, Listeners: listen.Alerts(img), SickNodes: ma.health.NodeAlerts(), SlowDisks: ma.health.DiskAlerts(),
		Replicas: ma.replicas.Alerts(), CutLinks: ma.health.LinkAlerts(), Stopped: stopped, Offline: ma.health.Offline(), Split: ma.joiner.Alerts(),
		DrainWait: func(node base.NodeID) string { return ma.drainWait(img, node) },
		Leader: func(id base.ShardID) (base.NodeID, uint64) {
			at := ma.health.CurrentLeader(id)
			return at.Node, at.Term
		}}, nil
}

// DialNode implements engine.Members. It dials only cluster members, so inter-node credentials
// never reach another address.
func (ma *Members) DialNode(ctx context.Context, addr string, login bool) (net.Conn, error) {
	for b := range ma.core.Machine.Image().Brokers() {
		if b.ClientAddr == addr {
			return ma.core.Peers.Dial(ctx, addr, login)
		}
	}
	return nil, fmt.Errorf("leat: %q is not the client address of a cluster node", addr)
}

// RolesChanged implements engine.Members.
func (ma *Members) RolesChanged() <-chan struct{} { return ma.core.RolesChanged() }

// LeadersChanged implements engine.Members.
func (ma *Members) LeadersChanged() <-chan struct{} { return ma.core.Leaders.Next() }

func viewTransfers(all []multiraft.Transfer) (out []engine.Transfer) {
	for _, t := range all {
		out = append(out, engine.Transfer{Shard: t.Shard, Incoming: t.Incoming, Peer: t.Peer, Bytes: t.Bytes, Resumed: t.Resumed,
			Total: t.Total, Remaining: t.Remaining, Started: t.Started, Updated: t.Updated, Refused: t.Refused,
			Running: t.State == multiraft.TransferRunning, Done: t.State == multiraft.TransferDone})
	}
	return out
}
