package repair

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// repairsMax is how many corrupt replicas a node rebuilds within repairsWithin. More than that
	// indicates a failing disk, which would also corrupt the rebuilt data.
	repairsMax    = 3
	repairsWithin = time.Hour
	// repairRetry is the retry interval for a corrupt replica that could not be rebuilt yet.
	repairRetry = 15 * time.Second
)

// repairsSetting stores the times of this node's recent rebuilds, as a JSON list of Unix
// milliseconds, so that restarts do not reset the count.
const repairsSetting = "cluster-repairs"

// Repairer has the node's corrupt replicas rebuilt.
type Repairer struct {
	core   *core.Core
	tasks  core.Tasks
	signal chan struct{} // capacity 1; see Check
	// alarm describes a fault that needs an operator; nil if there is none.
	alarm atomic.Pointer[string]
	// blocked is the reason that the last attempt to request rebuilds failed; nil if it succeeded.
	blocked atomic.Pointer[error]
	// replaced counts the local replicas rebuilt after corruption.
	replaced atomic.Int64
	// last is the image of the previous Notify, or nil. Only Notify accesses it.
	last *raftmeta.Image

	mu    sync.Mutex
	found map[base.ShardID]base.ReplicaID // corrupt replicas already reported to the Host
}

// New returns a Repairer.
func New(c *core.Core) *Repairer {
	return &Repairer{core: c, signal: make(chan struct{}, 1), found: make(map[base.ShardID]base.ReplicaID)}
}

// Start starts requesting rebuilds.
func (rp *Repairer) Start() { rp.tasks.Go(rp.run) }

// Wait waits for the goroutine of rp, which ends once the core is canceled.
func (rp *Repairer) Wait() { rp.tasks.Wait() }

// Check looks for corrupt replicas, after the store has found corruption or a replica has started. It does not block.
func (rp *Repairer) Check() { base.Signal(rp.signal) }

// Alarm describes a fault that needs an operator, or returns "".
func (rp *Repairer) Alarm() string {
	if text := rp.alarm.Load(); text != nil {
		return *text
	}
	if err := rp.blocked.Load(); err != nil {
		return fmt.Sprintf("node %d cannot rebuild a corrupt replica: %v", rp.core.Self, *err)
	}
	return ""
}

// CollectMetrics fills in the metrics of rebuilds.
func (rp *Repairer) CollectMetrics(m *engine.ClusterMetrics) {
	m.ReplicasReplaced, m.DiskAlarm = rp.replaced.Load(), rp.alarm.Load() != nil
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
		again, err := rp.runOnce(rp.core.Ctx)
		if rp.core.Ctx.Err() != nil {
			return
		}
		rp.core.ReportBlocked("cannot rebuild a corrupt replica", err)
		if err != nil {
			rp.blocked.Store(&err)
		} else {
			rp.blocked.Store(nil)
		}
		if again || err != nil {
			retry.Reset(repairRetry)
		}
	}
}

// runOnce reports newly found corrupt replicas to the controller. again is set if some remain.
func (rp *Repairer) runOnce(ctx context.Context) (again bool, err error) {
	// Listed first: a replica that starts after the store is asked replaces a corrupt one, and is intact.
	running := rp.core.Shards.All()
	damaged, err := rp.core.Store.DamagedShards()
	if err != nil {
		return false, err
	}
	errs := rp.mark(running, damaged) // before any wait for the controller
	var late []base.ShardID
	for _, id := range slices.Sorted(maps.Keys(damaged)) {
		if id == raftmeta.MetadataShard {
			errs = append(errs, fmt.Errorf("metadata Raft log on this node is corrupt: stop the node, empty its directory and restart it: %w", damaged[id]))
			continue
		}
		s, sh := rp.core.Machine.Image().Shard(id), rp.core.Shards.Get(id)
		if s == nil || !slices.Contains(running, sh) {
			again = again || s != nil // the replica is about to start or be removed
			continue
		}
		// A replica that moves away is still the source of its successor.
		r, ok := s.Replica(sh.Replica)
		if !ok || !r.State.Stays() && r.State != raftmeta.ReplicaRemoving {
			continue
		}
		rp.foundDamage(rp.core.Machine.Image(), id, sh.Replica)
		left, err := rp.repairsLeft()
		if err == nil && left <= 0 && len(s.Replicas) > 1 && !blocksMove(s, r) {
			late = append(late, id)
			continue
		}
		if err == nil {
			err = rp.loseReplica(ctx, sh, damaged[id])
		}
		errs = append(errs, err)
	}
	rp.updateDiskAlarm(late)
	return again || len(late) > 0, errors.Join(errs...)
}

// mark records the corruption of running replicas, first in memory and then durably.
func (rp *Repairer) mark(running []*core.Shard, damaged map[base.ShardID]error) (errs []error) {
	for _, sh := range running {
		if damaged[sh.ID] != nil && !sh.Damaged.Swap(true) {
			sh.Kick()
		}
	}
	return errs
}

// blocksMove reports whether a shard is about to drop a replica, and would then have no quorum without the corrupt r.
// The move waits for its rebuild, and meanwhile counts against the limit of moves.
func blocksMove(s *raftmeta.Shard, r raftmeta.Replica) bool {
	return r.State == raftmeta.ReplicaVoter && len(s.Target) <= 2 &&
		slices.ContainsFunc(s.Replicas, func(o raftmeta.Replica) bool { return o.State == raftmeta.ReplicaRemoving })
}

// loseReplica marks a local replica as corrupt in the metadata.
func (rp *Repairer) loseReplica(ctx context.Context, sh *core.Shard, cause error) error {
	for told := false; !told; {
		_, _, err := rp.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (cmd raftmeta.Command, err error) {
			cmd, err = raftmeta.PlanLoseReplica(img, sh.ID, sh.Replica)
			_, told = cmd.(*raftmeta.LoseReplica)
			told = told || cmd == nil
			return cmd, err
		})
		if err != nil {
			return err
		}
	}
	rp.core.Logger.Warn("replica is corrupt; rebuilding it from other replicas", "shard", sh.ID, "replica", sh.Replica, "err", cause)
	return rp.noteRepair()
}

// repairTimes returns the times of the rebuilds within repairsWithin.
func (rp *Repairer) repairTimes() (times []int64, err error) {
	v, ok, err := rp.core.Store.Get(repairsSetting)
	if err != nil || !ok {
		return nil, err
	}
	if err := json.Unmarshal(v, &times); err != nil {
		return nil, fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, repairsSetting, err)
	}
	now := rp.core.Clock.Now().UnixMilli()
	return slices.DeleteFunc(times, func(ms int64) bool { return ms > now || now-ms >= repairsWithin.Milliseconds() }), nil
}

func (rp *Repairer) repairsLeft() (int, error) {
	times, err := rp.repairTimes()
	return repairsMax - len(times), err
}

func (rp *Repairer) noteRepair() error {
	times, err := rp.repairTimes()
	if err != nil {
		return err
	}
	v, err := json.Marshal(append(times, rp.core.Clock.Now().UnixMilli()))
	if err != nil {
		return err
	}
	return rp.core.Store.Update(func(tx *store.Tx) error { return tx.Set(repairsSetting, v) })
}

// updateDiskAlarm raises the alarm if rebuilds are being deferred, and clears it otherwise.
func (rp *Repairer) updateDiskAlarm(late []base.ShardID) {
	const key = "the disk"
	if len(late) == 0 {
		rp.alarm.Store(nil)
		rp.core.Faults.End(key)
		return
	}
	text := fmt.Sprintf("disk of node %d is failing: %d unreadable replicas were rebuilt within an hour, and the corrupt "+
		"replicas of shards %v are still waiting. Replace the disk, and start the node with an empty directory, "+
		"but not while another node is down or its replicas are being rebuilt", rp.core.Self, repairsMax, late)
	rp.alarm.Store(&text)
	rp.core.Faults.Begin(slog.LevelError, key, "", errors.New(text), "replica rebuilds suspended")
}

// foundDamage reports a corrupt local replica to the Host, once.
func (rp *Repairer) foundDamage(img *raftmeta.Image, shard base.ShardID, replica base.ReplicaID) {
	rp.mu.Lock()
	known := rp.found[shard] == replica
	rp.found[shard] = replica
	rp.mu.Unlock()
	if !known {
		rp.core.Host.CallRepairHooks(engine.Repair{Node: rp.core.Self, Shard: shard, Partitions: namesOf(img, shard)})
	}
}

// Notify reports repairs to the Host, by comparing img with the previous image and with found.
// Events on other nodes from before this node started are not reported.
func (rp *Repairer) Notify(img *raftmeta.Image) {
	if rp.alarm.Load() != nil {
		rp.Check() // see blocksMove
	}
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
