package join

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// leadersMax bounds how long a starting node waits to learn the shard leaders.
const leadersMax = 3 * time.Second

// awaitLeaders waits until this node knows all shard leaders, so that its first Metadata response
// is complete. The wait is bounded, because a shard may have no leader.
func (j *Joiner) awaitLeaders(ctx context.Context) error {
	timer := j.core.Clock.NewTimer(leadersMax)
	defer timer.Stop()
	for {
		changed, known := j.core.Leaders.Next(), true
		for s := range j.core.Machine.Image().Shards() {
			known = known && j.core.Leading(s.ID).Node != 0
		}
		if known {
			return nil
		}
		select {
		case <-changed:
		case <-timer.C():
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// AwaitActive waits until this node is unfenced, the catalog has all earlier topics, and the shards'
// leaders are known.
func (j *Joiner) AwaitActive(ctx context.Context) error {
	w := j.core.Machine.Watch(nil)
	defer w.Close()
	for {
		d, err := w.Next(ctx)
		if err != nil {
			return fmt.Errorf("leat: node %d did not become active in its cluster: %w", j.core.Self, err)
		}
		if b := d.To.Broker(j.core.Self); b != nil && uint64(b.Epoch) >= j.core.Epoch() && !b.Fenced {
			j.core.AdoptTopics(d.To)
			j.warnOfSeeds(d.To)
			break
		}
	}
	// An active node has caught up. Record a replaced metadata replica now, so that a rollback right
	// after this start does not run the removed one.
	if old, running := j.MetaReplica(), j.core.MetaShard().Replica(); old != running {
		if err := j.finishSwitch(old, running); err != nil {
			return err
		}
	}
	return j.awaitLeaders(ctx)
}

// Registration returns this node's RegisterBroker command.
func (j *Joiner) Registration(clusterID string) raftmeta.RegisterBroker {
	r := raftmeta.RegisterBroker{
		Node:        j.core.Self,
		ClusterID:   clusterID,
		Incarnation: j.incarnation,
		RaftAddr:    j.core.Name(),
		ClientAddr:  j.core.Config.ClientAddr,
		Rack:        j.core.Config.Rack,
		Software:    buildinfo.Software(),
		MinVersion:  raftmeta.MetadataVersionMin,
		MaxVersion:  raftmeta.MetadataVersionMax,
	}
	copy(r.Directory[:], j.identity.Directory)
	return r
}

// Register registers this incarnation of the node. The node stays fenced until its first heartbeat.
// It calls startController if it has to wait for another node to be fenced, since this node may lead
// the metadata shard.
func (j *Joiner) Register(ctx context.Context, startController func()) error {
	var res raftmeta.Result
	pause := base.NewBackoff(j.core.Clock, 100*time.Millisecond, time.Second)
	for {
		var err error
		r := j.Registration(j.identity.ClusterID)
		res, _, err = j.core.ChangeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) { return &r, nil })
		if err == nil {
			break
		}
		retry := errors.Is(err, raftmeta.NodeIDInUse) // the previous incarnation holds the id until its session expires
		if retry {
			// Peers in a minority may have confirmed a directory that has a successor. Its registration
			// would drop the successor's replicas.
			there, failed := j.queryPeers(ctx)
			retry, err = !there.outdated, errors.Join(err, failed)
		}
		if errors.Is(err, raftmeta.AddressInUse) {
			var failed error
			retry, failed = j.takeClientAddr(ctx)
			if retry {
				startController()
			}
			err = errors.Join(err, failed)
		}
		if !retry {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", j.core.Self, withRemedy(err))
		}
		if perr := pause.Wait(ctx, nil); perr != nil {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", j.core.Self, errors.Join(withRemedy(err), perr))
		}
	}
	j.core.SetEpoch(res.Epoch)
	j.tasks.Go(j.Ages.AdvanceLoop)
	return nil
}

// IsCurrent reports whether img includes the registration of this incarnation. Replaying the
// metadata log first yields older images, with replicas that have since left this node or were in a
// lost directory. Those replicas had votes and entries, and must not restart without them.
func (j *Joiner) IsCurrent(img *raftmeta.Image) bool {
	epoch := j.core.Epoch()
	own := img.Broker(j.core.Self)
	return epoch > 0 && uint64(img.Index()) >= epoch && own != nil && bytes.Equal(own.Directory[:], j.identity.Directory)
}

// confirmDirectory reports whether a metadata quorum confirms that no other directory has taken over this node's id.
func (j *Joiner) confirmDirectory(ctx context.Context) bool {
	ctx, cancel := rpc.AttemptContext(ctx)
	defer cancel()
	return j.core.MetaShard().ReadIndex(ctx) == nil && j.IsCurrent(j.core.Machine.Image())
}

// errLeftBehind is the error of a node that a quorum-loss recovery declared lost.
var errLeftBehind = fmt.Errorf("%w: \"leat cluster recover\" declared it lost; start it with a new node id and an empty directory", engine.ErrNodeRemoved)

// onOtherCluster is called with a peer's differing cluster id. It stops a node that was left
// behind, because such nodes could together revive the old cluster.
func (j *Joiner) onOtherCluster(wireID string) {
	j.mu.Lock()
	behind := j.identity.SupersededBy(j.identity.ClusterID, wireID)
	j.mu.Unlock()
	if behind && !j.leftBehind.Swap(true) {
		j.core.Logger.Error("cluster was recovered without this node; shut it down", "cluster", wireID)
		j.stopLeftBehind()
	}
}

// stopLeftBehind stops replication, if it has started, on a node that was left behind.
func (j *Joiner) stopLeftBehind() {
	j.removed.Store(true)
	if j.core.MetaShard() != nil { // set after Core.Raft
		j.core.Raft.Fail(errLeftBehind)
	}
}

// checkLeftBehind returns an error if this node is known to have been left behind.
func (j *Joiner) checkLeftBehind() error {
	if !j.leftBehind.Load() {
		return nil
	}
	j.stopLeftBehind()
	return fmt.Errorf("node %d of cluster %q: %w", j.core.Self, j.identity.ClusterID, errLeftBehind)
}

// MarkRemoved records that this node was removed from the cluster.
func (j *Joiner) MarkRemoved() {
	if !j.removed.Swap(true) {
		j.core.Logger.Error("node was removed from its cluster; shut it down", "cluster", j.identity.ClusterID)
		base.Signal(j.removal)
	}
}

// Removed reports whether this node was removed from its cluster, or left behind by a recovery.
func (j *Joiner) Removed() bool { return j.removed.Load() }

// LeftBehind reports whether a quorum-loss recovery has excluded this node.
func (j *Joiner) LeftBehind() bool { return j.leftBehind.Load() }

// Removal returns a channel that receives one value after MarkRemoved.
func (j *Joiner) Removal() <-chan struct{} { return j.removal }
