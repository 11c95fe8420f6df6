package replicas

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/join"
	"github.com/leatlog/leat/internal/cluster/repair"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Manager keeps this node's replicas, and the shards that they lead, in line with the metadata.
type Manager struct {
	core     *core.Core
	joiner   *join.Joiner
	health   *health.Monitor
	repairer *repair.Repairer
	tasks    core.Tasks

	shards   core.ShardTable[*managedShard] // the same replicas as in Core.Shards
	arrivals *arrivals
	forcer   quorumForcer
	again    chan struct{} // capacity 1; wakes follow
	adopted  chan struct{} // capacity 1; wakes saveFloors
	verify   chan struct{} // capacity 1; wakes verifyReplicas
	// leftovers is set if data of removed replicas may remain on disk. It is owned by follow.
	leftovers bool
	// unremoved has only corruption, which also makes the next Open fail.
	unstarted, unremoved shardErrors

	blocked   blockedMoves
	promotion promotion // of the metadata shard; owned by the controller's goroutine
}

// NewManager returns a Manager, and registers the calls that it serves.
func NewManager(c *core.Core, joiner *join.Joiner, health *health.Monitor, repairer *repair.Repairer) *Manager {
	mgr := &Manager{core: c, joiner: joiner, health: health, repairer: repairer,
		arrivals: newArrivals(), again: make(chan struct{}, 1), adopted: make(chan struct{}, 1), verify: make(chan struct{}, 1), leftovers: true}
	mgr.forcer.core, mgr.forcer.manager = c, mgr
	c.Handle(rpc.KindProgress, rpc.ToMembers, rpc.JSONHandler(mgr.serveProgress))
	c.Handle(rpc.KindElect, rpc.ToMembersOnceServing, rpc.JSONHandler(mgr.serveElect))
	return mgr
}

// Load reads a pending forced reconfiguration, and the terms of deleted topics. It must precede Start.
func (mgr *Manager) Load() error { return cmp.Or(mgr.forcer.load(), mgr.loadFloors()) }

// Start starts following the metadata. No replica starts before the node has registered.
func (mgr *Manager) Start() {
	mgr.tasks.Go(mgr.follow)
	mgr.tasks.Go(mgr.verifyReplicas)
	mgr.tasks.Go(func() { mgr.saveFloors(mgr.storeFloors) })
}

// StartRecovery starts the pending forced reconfiguration, if there is one. The node must have
// registered.
func (mgr *Manager) StartRecovery() {
	if mgr.forcer.keeping.Load() != nil {
		mgr.tasks.Go(mgr.forcer.run)
	}
}

// PartitionsChanged implements multiraft.Config.OnPartitions.
func (mgr *Manager) PartitionsChanged(shard base.ShardID) { mgr.arrivals.note(shard) }

// Wait waits for the goroutines of mgr, which end once the core is canceled.
func (mgr *Manager) Wait() { mgr.tasks.Wait() }

// followRetry is the retry interval for failures that no metadata change will resolve.
const followRetry = time.Second

// follow applies each metadata image to this node: the topic catalog, peer addresses and local
// replicas.
func (mgr *Manager) follow() {
	w := mgr.core.Machine.Watch(nil)
	defer w.Close()
	retry := mgr.core.Clock.NewTimer(followRetry)
	defer retry.Stop()
	defer mgr.stopShards()
	registered := mgr.core.Registered()
	for {
		again := mgr.applyImage(mgr.core.Machine.Image())
		if again {
			retry.Reset(followRetry)
		}
		if !mgr.awaitChange(w, retry, &registered) {
			return
		}
	}
}

// awaitChange returns true when follow has work, and false when the node closes. It sets registered
// to nil once that channel has fired.
func (mgr *Manager) awaitChange(w *raftmeta.Watcher, retry base.Timer, registered *<-chan struct{}) bool {
	for {
		select {
		case <-*registered:
			*registered = nil
		case <-mgr.arrivals.signal:
			for _, id := range mgr.arrivals.take() {
				mgr.core.ReplicasChanged(id)
				if sh := mgr.shards.Get(id); sh != nil {
					sh.Kick() // a previous leader's proposal may have been applied after the last reconciliation
				}
			}
			continue
		case <-w.News():
			if d, ok := w.Take(); ok {
				for b := range d.Brokers() {
					if b.New != nil && b.New.Fenced && b.Old != nil && !b.Old.Fenced {
						mgr.core.Peers.Disconnect(b.New.ID) // fail requests that hang on that node
					}
				}
				for changed := range d.Configured() {
					mgr.core.Configs.Fire(cmp.Or(changed.New, changed.Old).Resource)
				}
			}
		case <-retry.C():
		case <-mgr.again:
		case <-mgr.joiner.Removal():
		case <-mgr.core.Ctx.Done():
			return false
		}
		return true
	}
}

// applyImage makes this node match img. again reports that a step failed and needs a retry.
func (mgr *Manager) applyImage(img *raftmeta.Image) (again bool) {
	mgr.core.ResolveLeaders()
	for b := range img.Brokers() {
		if b.ID != mgr.core.Self {
			mgr.core.Peers.SetAddress(b.ID, b.ClientAddr)
		}
	}
	for b := range img.RemovedBrokers() {
		mgr.core.Peers.Remove(b.ID)
	}
	mgr.exclude(img)
	if mgr.core.Epoch() > 0 {
		mgr.core.AdoptTopics(img)
		select {
		case mgr.adopted <- struct{}{}:
		default:
		}
	}
	mgr.core.Leaders.Forget() // after the terms of deleted topics were recorded
	mgr.throttle(img)
	mgr.joiner.CheckAddrKept(img)
	if b := img.Broker(mgr.core.Self); b != nil && b.Removed {
		mgr.joiner.MarkRemoved()
	}
	if mgr.joiner.Removed() && !mgr.joiner.LeftBehind() {
		// A node that was declared lost still has replicas, which might form a quorum of their own.
		// Stop them, but keep their data in case it is needed.
		for _, sh := range mgr.shards.All() {
			mgr.stopShard(sh)
		}
		return false
	}
	if !mgr.joiner.IsCurrent(img) {
		return again
	}
	mgr.repairer.Notify(img)
	if err := mgr.joiner.RememberPeers(img); err != nil {
		mgr.core.Logger.Debug("storing peer list failed", "err", err) // the disk has failed
	}
	again = !mgr.clearLeftovers(img)
	again = !mgr.startShards(img) || again
	for _, sh := range mgr.shards.All() {
		s := img.Shard(sh.ID)
		if s == nil && sh.ID >= img.NextShard() {
			continue // the shard is newer than img
		}
		if s != nil {
			if r, ok := s.Replica(sh.Replica); ok && r.State.Runs() {
				sh.Kick()
				continue
			}
		}
		again = mgr.removeShard(sh) != nil || again
	}
	return again
}

// wakeFollow makes follow recheck the local replicas.
func (mgr *Manager) wakeFollow() { base.Signal(mgr.again) }

// startShards starts the local replicas of the data shards. It returns false if a start is worth another attempt.
func (mgr *Manager) startShards(img *raftmeta.Image) (done bool) {
	done = true
	failed := make(map[base.ShardID]error)
	for s := range img.ShardsOn(mgr.core.Self) {
		r, ok := s.On(mgr.core.Self)
		if !ok || s.ID == raftmeta.MetadataShard {
			continue
		}
		if err := mgr.startShard(s, r); err != nil && !errors.Is(err, store.ErrReplicaLost) {
			failed[s.ID], done = err, false
		}
	}
	mgr.unstarted.replace(failed)
	return done
}

// startShard starts a local replica.
func (mgr *Manager) startShard(s *raftmeta.Shard, r raftmeta.Replica) error {
	if mgr.forcer.awaitsRecovery(s.ID) {
		return nil
	}
	if sh := mgr.shards.Get(s.ID); sh != nil {
		if sh.Replica == r.ID {
			return nil
		}
		if err := mgr.removeShard(sh); err != nil {
			return err
		}
	}
	cfg := multiraft.ShardConfig{Shard: s.ID, Replica: r.ID, Join: s.Joins(r.ID), NonVoting: s.Joins(r.ID)}
	if !cfg.Join {
		cfg.Members = make(map[base.ReplicaID]string)
		for i, n := range s.Initial {
			cfg.Members[base.ReplicaID(i+1)] = mgr.initialAddr(n)
		}
	}
	raft, err := mgr.core.Raft.StartData(cfg)
	if errors.Is(err, multiraft.ErrOtherReplica) {
		// An earlier replica's log was removed, but removing its data failed.
		if err = mgr.removePartitions(s.ID); err == nil {
			raft, err = mgr.core.Raft.StartData(cfg)
		}
	}
	if err != nil {
		mgr.leftovers = true                      // the replica may leave its shard without ever running
		if errors.Is(err, store.ErrReplicaLost) { // it is not meant to start, and the repairer reports it
			mgr.core.ReplicasChanged(s.ID) // readers that wait for it turn to other nodes
			mgr.repairer.Check()
		} else {
			mgr.core.Faults.Begin(slog.LevelError, s.ID, err.Error(), err, "starting replica failed", "shard", s.ID, "replica", r.ID)
		}
		return err
	}
	mgr.core.Faults.End(s.ID)
	sh := &managedShard{Shard: core.NewShard(s.ID, r.ID, raft), core: mgr.core, manager: mgr, done: make(chan struct{})}
	sh.ctx, sh.cancel = context.WithCancel(mgr.core.Ctx)
	mgr.shards.Put(s.ID, sh)
	mgr.core.Shards.Put(s.ID, sh.Shard)
	if leader, term, ok := raft.Leader(); ok {
		mgr.core.LeaderChanged(s.ID, leader, term)
	}
	mgr.tasks.Go(sh.run)
	mgr.core.ReplicasChanged(s.ID)
	mgr.repairer.Check()
	return nil
}

// initialAddr returns the Raft name of an initial member of a shard, even if its node has been removed. The first start of a
// replica writes these names to its Raft log, where they must equal those of the other replicas.
func (mgr *Manager) initialAddr(node base.NodeID) string {
	if b := mgr.core.Machine.Image().Broker(node); b != nil {
		return b.RaftAddr
	}
	return mgr.core.RaftAddr(node)
}

// removeShard stops a replica that has left this node and deletes its data.
func (mgr *Manager) removeShard(sh *managedShard) error {
	mgr.stopShard(sh)
	return mgr.removeData(sh.ID, sh.Replica)
}

// stopShard stops a replica and keeps its data.
func (mgr *Manager) stopShard(sh *managedShard) {
	mgr.core.Shards.Remove(sh.ID)
	mgr.shards.Remove(sh.ID)
	mgr.core.ReplicasChanged(sh.ID)
	sh.cancel()
	<-sh.done
	if err := mgr.core.Raft.StopShard(sh.ID); err != nil && !errors.Is(err, multiraft.ErrShardStopped) {
		mgr.core.Logger.Error("stopping replica failed", "shard", sh.ID, "replica", sh.Replica, "err", err)
	}
}

// leftover identifies a replica whose data awaits removal.
type leftover struct {
	shard   base.ShardID
	replica base.ReplicaID
}

// removeData deletes the data of a stopped replica that has left its shard. clearLeftovers retries
// after a failure.
func (mgr *Manager) removeData(shard base.ShardID, replica base.ReplicaID) error {
	err := mgr.core.Raft.RemoveReplicaData(mgr.core.Ctx, shard, replica)
	if err == nil && mgr.shards.Get(shard) == nil {
		err = mgr.removePartitions(shard)
	}
	if err != nil {
		mgr.leftovers = true
		mgr.core.Faults.Begin(slog.LevelError, leftover{shard, replica}, err.Error(), err, "removing replica failed", "shard", shard, "replica", replica)
		return err
	}
	mgr.core.Faults.End(leftover{shard, replica})
	mgr.core.Logger.Info("replica removed", "shard", shard, "replica", replica)
	return nil
}

// removePartitions deletes what remains of a shard after its Raft log.
func (mgr *Manager) removePartitions(shard base.ShardID) error {
	err := mgr.core.Store.RemoveShard(shard)
	if err == nil || errors.Is(err, storetype.ErrCorrupt) {
		mgr.unremoved.set(shard, err)
	}
	return err
}

// clearLeftovers deletes the data of replicas that left this node while it was down, or whose
// removal failed. It returns false if any remain.
func (mgr *Manager) clearLeftovers(img *raftmeta.Image) bool {
	if !mgr.leftovers {
		return true
	}
	mgr.leftovers = false
	replicas, err := mgr.core.Store.Replicas()
	if err != nil {
		mgr.core.Faults.Begin(slog.LevelError, leftover{}, err.Error(), err, "listing obsolete replicas failed")
		mgr.leftovers = true
	} else {
		mgr.core.Faults.End(leftover{})
	}
	for _, r := range replicas {
		s := img.Shard(r.Shard)
		if s == nil && r.Shard >= img.NextShard() {
			continue
		}
		if r.Shard == raftmeta.MetadataShard {
			if r.Replica != mgr.joiner.MetaReplica() && r.Replica != mgr.core.MetaShard().Replica() { // replaced, or left over from a stale directory
				if err := mgr.core.Raft.RemoveReplicaData(mgr.core.Ctx, r.Shard, r.Replica); err != nil {
					mgr.core.Logger.Debug("removing obsolete metadata replica failed", "replica", r.Replica, "err", err)
					mgr.leftovers = true
				}
			}
			continue
		}
		if sh := mgr.shards.Get(r.Shard); sh != nil && sh.Replica == r.Replica {
			continue // running
		}
		if s != nil {
			if known, ok := s.Replica(r.Replica); ok && known.Node == mgr.core.Self && known.State.Runs() {
				continue // about to start, or lost and not replaced yet
			}
			if _, ok := s.On(mgr.core.Self); ok && r.Replica == 0 {
				continue // the mark of a lost replica whose id is unknown; without it, the replica would start empty
			}
		}
		if err := mgr.removeData(r.Shard, r.Replica); err != nil {
			mgr.leftovers = true
		}
	}
	return !mgr.leftovers
}

// stopShards stops all reconciliation loops. The replicas stop with the node.
func (mgr *Manager) stopShards() {
	for _, sh := range mgr.shards.All() {
		mgr.StopReconciling(sh.ID)
	}
}

// StopReconciling ends the reconciliation loop of a shard's local replica, if there is one. The replica
// keeps running.
func (mgr *Manager) StopReconciling(id base.ShardID) {
	if sh := mgr.shards.Get(id); sh != nil {
		sh.cancel()
		<-sh.done
	}
}

// throttle limits this node's snapshot transfers to the rates that Kafka's reassignment tool set
// for this node, or else for all nodes.
func (mgr *Manager) throttle(img *raftmeta.Image) {
	rate := func(name string) int64 {
		for _, r := range []raftmeta.Resource{raftmeta.NodeResource(mgr.core.Self), {Kind: raftmeta.ResourceNode}} {
			if set := img.Configured(r); set != nil && set.Configs[name] != "" {
				n, _ := strconv.ParseInt(set.Configs[name], 10, 64) // stored values were validated
				return max(n, 1)                                    // the transport treats 0 as unlimited
			}
		}
		return 0
	}
	mgr.core.Transport.SetSnapshotLimits(rate(properties.LeaderRate), rate(properties.FollowerRate))
}
