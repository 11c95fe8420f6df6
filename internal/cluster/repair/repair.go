package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// repairRetry is the retry interval for a corrupt replica that could not be rebuilt yet.
const repairRetry = 15 * time.Second

// Repairer has the node's corrupt replicas rebuilt.
type Repairer struct {
	core   *core.Core
	tasks  core.Tasks
	signal chan struct{} // capacity 1; see Check
	disk   diskWatch
	// blocked is the reason that the last attempt to request rebuilds failed; nil if it succeeded.
	blocked atomic.Pointer[error]
	// replaced counts the local replicas rebuilt after corruption.
	replaced atomic.Int64
	// last is the image of the previous Notify, or nil. Only Notify accesses it.
	last *raftmeta.Image

	mu    sync.Mutex
	found map[base.ShardID]base.ReplicaID // corrupt replicas already reported to the Host
	stuck map[base.ShardID]base.ReplicaID // the last replica that was replaced to free space; the Host hears of none
}

// New returns a Repairer.
func New(c *core.Core) *Repairer {
	return &Repairer{
		core: c, disk: diskWatch{core: c, atOpen: damagedFiles(c.Store)}, signal: make(chan struct{}, 1),
		found: make(map[base.ShardID]base.ReplicaID), stuck: make(map[base.ShardID]base.ReplicaID),
	}
}

// Start starts requesting rebuilds.
func (rp *Repairer) Start(measure ShardBytes) {
	rp.tasks.Go(rp.run)
	rp.tasks.Go(func() { rp.watchFullDisk(measure) })
}

// Wait waits for the goroutines of rp, which end once the core is canceled.
func (rp *Repairer) Wait() { rp.tasks.Wait() }

// Check looks for corrupt replicas, after the store has found corruption or a replica has started. It does not block.
func (rp *Repairer) Check() { base.Signal(rp.signal) }

// Alarm describes the faults that need an operator, or returns "".
func (rp *Repairer) Alarm() string {
	var all []string
	if rp.disk.isFailing() {
		all = append(all, rp.disk.describe())
	}
	if err := rp.blocked.Load(); err == &errNoAnswer {
		all = append(all, fmt.Sprintf("node %d has a corrupt replica, and has asked the controller to rebuild it", rp.core.Self))
	} else if err != nil {
		all = append(all, fmt.Sprintf("node %d cannot rebuild a corrupt replica: %v", rp.core.Self, *err))
	}
	return strings.ReplaceAll(strings.Join(all, "\n"), "\n", "; ")
}

// CollectMetrics fills in the metrics of rebuilds.
func (rp *Repairer) CollectMetrics(m *engine.ClusterMetrics) {
	m.ReplicasReplaced, m.DiskAlarm = rp.replaced.Load(), rp.disk.isFailing()
}

// run requests rebuilds of corrupt local replicas until the node closes.
func (rp *Repairer) run() {
	base.Signal(rp.signal)
	retry := rp.core.Clock.NewTimer(repairRetry)
	retry.Stop()
	defer retry.Stop()
	for {
		select {
		case <-rp.signal:
		case <-retry.C():
		case <-rp.core.Failing.Done():
			return
		case <-rp.core.Ctx.Done():
			return
		}
		err := rp.runOnce(rp.core.Ctx)
		if rp.core.Ctx.Err() != nil || rp.core.Store.Failure() != nil {
			return
		}
		rp.core.ReportBlocked("cannot rebuild a corrupt replica", err)
		if err != nil {
			rp.blocked.Store(&err)
			retry.Reset(repairRetry)
		} else {
			rp.blocked.Store(nil)
		}
	}
}

// errNoAnswer is in Repairer.blocked while a request is pending, as in every repair.
var errNoAnswer = errors.New("the controller has not answered yet")

// runOnce asks the controller to replace each damaged replica that is not being replaced yet. All of them count as one repair.
func (rp *Repairer) runOnce(ctx context.Context) error {
	damaged, err := rp.damagedReplicas()
	errs, repaired := []error{err}, false
	for _, d := range damaged {
		img := rp.core.Machine.Image()
		if d.Shard == raftmeta.MetadataShard {
			if !errors.Is(d.cause, store.ErrReplicaLost) { // Open has replaced a lost one
				errs = append(errs, fmt.Errorf("metadata Raft log on this node is corrupt: stop the node, empty its directory and restart it: %w", d.cause))
			}
			continue
		}
		s := img.Shard(d.Shard)
		if s == nil {
			continue
		}
		// A replica that moves away is still the source of its successor.
		if r, ok := s.Replica(d.Replica); !ok || !r.State.Stays() && r.State != raftmeta.ReplicaRemoving {
			continue
		}
		rp.foundDamage(img, d.Shard, d.Replica)
		err := checkQuorumWithout(s, d)
		if err == nil {
			rp.blocked.CompareAndSwap(nil, &errNoAnswer) // reads fail meanwhile, and the request may wait for an election
			err = rp.loseReplica(ctx, d.LogReplica)
		}
		if err == nil {
			rp.core.Logger.Warn("replica is corrupt; rebuilding it from other replicas", "shard", d.Shard, "replica", d.Replica, "err", d.cause)
		}
		errs, repaired = append(errs, err), repaired || err == nil
	}
	return errors.Join(append(errs, rp.disk.update(repaired))...)
}

// damagedReplica is a local replica that has holes, or is lost and does not run.
type damagedReplica struct {
	storetype.LogReplica
	cause error
}

// damagedReplicas returns the damaged replicas that have data on this node.
func (rp *Repairer) damagedReplicas() (all []damagedReplica, err error) {
	if shards, err := rp.core.Store.DamagedShards(); len(shards) == 0 || err != nil {
		return nil, err
	}
	// The replicas are listed before their damage. In the other order, a replica that has just replaced a damaged one
	// would be taken for it.
	replicas, err := rp.core.Store.Replicas()
	if err != nil {
		return nil, err
	}
	shards, err := rp.core.Store.DamagedShards()
	for _, r := range replicas {
		if cause := shards[r.Shard]; cause != nil {
			all = append(all, damagedReplica{r, cause})
		}
	}
	return all, err
}

// checkQuorumWithout returns an error for a lost replica that is one of two voters. Its shard can commit nothing, not
// even its removal.
func checkQuorumWithout(s *raftmeta.Shard, d damagedReplica) error {
	voters := 0
	for _, r := range s.Replicas {
		if r.State != raftmeta.ReplicaAdding && r.State != raftmeta.ReplicaAddingObserver && r.State != raftmeta.ReplicaObserver {
			voters++
		}
	}
	r, _ := s.Replica(d.Replica)
	if !errors.Is(d.cause, store.ErrReplicaLost) || r.State != raftmeta.ReplicaVoter && r.State != raftmeta.ReplicaRemoving || voters != 2 {
		return nil
	}
	return fmt.Errorf("shard %d has two voters, and no quorum without the lost replica on node %d: stop that node permanently, "+
		"and run \"leat cluster recover\" on the node of the other voter", s.ID, r.Node)
}

// loseReplica marks a local replica as damaged in the metadata.
func (rp *Repairer) loseReplica(ctx context.Context, d storetype.LogReplica) error {
	for told := false; !told; {
		_, _, err := rp.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (cmd raftmeta.Command, err error) {
			cmd, err = raftmeta.PlanLoseReplica(img, d.Shard, d.Replica)
			_, told = cmd.(*raftmeta.LoseReplica)
			told = told || cmd == nil
			return cmd, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// foundDamage reports a corrupt local replica to the Host, once.
func (rp *Repairer) foundDamage(img *raftmeta.Image, shard base.ShardID, replica base.ReplicaID) {
	rp.mu.Lock()
	known := rp.found[shard] == replica || rp.stuck[shard] == replica
	if !known {
		rp.found[shard] = replica
	}
	rp.mu.Unlock()
	if !known {
		rp.core.Host.CallRepairHooks(engine.Repair{Node: rp.core.Self, Shard: shard, Partitions: namesOf(img, shard)})
	}
}

// Notify reports repairs to the Host, by comparing img with the previous image and with found.
// Events on other nodes from before this node started are not reported.
func (rp *Repairer) Notify(img *raftmeta.Image) {
	for s := range img.ShardsOn(rp.core.Self) {
		for _, r := range s.Replicas {
			if r.Node == rp.core.Self && r.State == raftmeta.ReplicaDamaged {
				rp.foundDamage(img, s.ID, r.ID) // found by an earlier incarnation
			}
		}
	}
	rp.mu.Lock()
	found := maps.Clone(rp.found)
	rp.mu.Unlock()
	for id, replica := range found {
		s := img.Shard(id)
		if s != nil {
			if _, there := s.Replica(replica); there || s.Moving() {
				continue
			}
		}
		rp.mu.Lock()
		delete(rp.found, id)
		rp.mu.Unlock()
		if s == nil {
			continue // deleted with its topic
		}
		if _, here := s.On(rp.core.Self); here {
			rp.replaced.Add(1)
			rp.core.Host.CallRepairHooks(engine.Repair{Node: rp.core.Self, Shard: id, Partitions: namesOf(img, id), Done: true})
		}
	}
	for b := range img.Brokers() {
		if rp.last == nil || !b.Replaced || rp.last.Broker(b.ID) == nil {
			continue
		}
		if !rp.last.Broker(b.ID).Replaced {
			rp.core.Host.CallRepairHooks(engine.Repair{Node: b.ID})
		}
		if core.CountShards(rp.last, uint64(b.ID)) > 0 && core.CountShards(img, uint64(b.ID)) == 0 {
			rp.core.Logger.Info("replicas of a dead node rebuilt on other nodes", "peer", b.ID)
			rp.core.Host.CallRepairHooks(engine.Repair{Node: b.ID, Done: true})
		}
	}
	rp.last = img
}

// namesOf returns the names of a shard's partitions.
func namesOf(img *raftmeta.Image, id base.ShardID) (all []base.TopicPartition) {
	for _, ref := range img.PartitionsOf(id) {
		if t := img.TopicByID(ref.Topic); t != nil {
			all = append(all, base.TopicPartition{Topic: t.Name, Partition: ref.Number})
		}
	}
	return all
}
