package cluster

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

// repairs is a node's state for rebuilding corrupt replicas.
type repairs struct {
	signal chan struct{} // capacity 1; the store found corruption
	// alarm describes a fault that needs an operator; nil if there is none.
	alarm atomic.Pointer[string]
	// replaced counts the local replicas rebuilt after corruption.
	replaced atomic.Int64

	mu    sync.Mutex
	found map[base.ShardID]base.ReplicaID // corrupt replicas already reported to the Host
}

// DataDamaged implements engine.Engine.
func (c *Node) DataDamaged() {
	select {
	case c.repairs.signal <- struct{}{}:
	default:
	}
}

// repair requests rebuilds of corrupt local replicas until the node closes.
func (c *Node) repair() {
	retry := c.clock.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-c.repairs.signal:
		case <-retry.C():
		case <-c.failing.Done():
			return
		case <-c.ctx.Done():
			return
		}
		again, err := c.repairOnce(c.ctx)
		if c.ctx.Err() != nil {
			return
		}
		c.reportBlocked("cannot rebuild a corrupt replica", err)
		if again || err != nil {
			retry.Reset(repairRetry)
		}
	}
}

// repairOnce reports newly found corrupt replicas to the controller. again is set if some remain.
func (c *Node) repairOnce(ctx context.Context) (again bool, err error) {
	// Listed first: a replica that starts after the store is asked replaces a corrupt one, and is intact.
	running := c.shards.all()
	damaged, err := c.store.DamagedShards()
	if err != nil {
		return false, err
	}
	var errs []error
	var late []base.ShardID
	for _, id := range slices.Sorted(maps.Keys(damaged)) {
		if id == raftmeta.MetadataShard {
			errs = append(errs, fmt.Errorf("metadata Raft log on this node is corrupt: stop the node, empty its directory and restart it: %w", damaged[id]))
			continue
		}
		s, sh := c.machine.Image().Shard(id), c.shards.get(id)
		if s == nil || !slices.Contains(running, sh) {
			again = again || s != nil // the replica is about to start or be removed
			continue
		}
		if r, ok := s.Replica(sh.replica); !ok || !r.State.Stays() {
			continue // about to be removed
		}
		c.foundDamage(c.machine.Image(), id, sh.replica)
		left, err := c.repairsLeft()
		if err == nil && left <= 0 {
			late = append(late, id)
			continue
		}
		if err == nil {
			err = c.loseReplica(ctx, sh, damaged[id])
		}
		errs = append(errs, err)
	}
	c.updateDiskAlarm(late)
	return again || len(late) > 0, errors.Join(errs...)
}

// loseReplica marks a local replica as corrupt in the metadata.
func (c *Node) loseReplica(ctx context.Context, sh *shard, cause error) error {
	for told := false; !told; {
		_, _, err := c.changeMetadata(ctx, func(img *raftmeta.Image) (cmd raftmeta.Command, err error) {
			cmd, err = raftmeta.PlanLoseReplica(img, sh.id, sh.replica)
			_, told = cmd.(*raftmeta.LoseReplica)
			told = told || cmd == nil
			return cmd, err
		})
		if err != nil {
			return err
		}
	}
	c.logger.Warn("replica is corrupt; rebuilding it from other replicas", "shard", sh.id, "replica", sh.replica, "err", cause)
	return c.noteRepair()
}

// repairTimes returns the times of the rebuilds within repairsWithin.
func (c *Node) repairTimes() (times []int64, err error) {
	v, ok, err := c.store.Get(repairsSetting)
	if err != nil || !ok {
		return nil, err
	}
	if err := json.Unmarshal(v, &times); err != nil {
		return nil, fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, repairsSetting, err)
	}
	now := c.clock.Now().UnixMilli()
	return slices.DeleteFunc(times, func(ms int64) bool { return ms > now || now-ms >= repairsWithin.Milliseconds() }), nil
}

func (c *Node) repairsLeft() (int, error) {
	times, err := c.repairTimes()
	return repairsMax - len(times), err
}

func (c *Node) noteRepair() error {
	times, err := c.repairTimes()
	if err != nil {
		return err
	}
	v, err := json.Marshal(append(times, c.clock.Now().UnixMilli()))
	if err != nil {
		return err
	}
	return c.store.Update(func(tx *store.Tx) error { return tx.Set(repairsSetting, v) })
}

// updateDiskAlarm raises the alarm if rebuilds are being deferred, and clears it otherwise.
func (c *Node) updateDiskAlarm(late []base.ShardID) {
	const key = "the disk"
	if len(late) == 0 {
		c.repairs.alarm.Store(nil)
		c.faults.End(key)
		return
	}
	text := fmt.Sprintf("disk of node %d is failing: %d unreadable replicas were rebuilt within an hour, and the corrupt "+
		"replicas of shards %v are still waiting. Replace the disk, and start the node with an empty directory", c.self, repairsMax, late)
	c.repairs.alarm.Store(&text)
	c.faults.Begin(slog.LevelError, key, "", errors.New(text), "replica rebuilds suspended")
}

// repairNotifier reports to the Host the repairs seen in metadata images. It is owned by follow.
type repairNotifier struct {
	last *raftmeta.Image // nil before the first image
}

// foundDamage reports a corrupt local replica to the Host, once.
func (c *Node) foundDamage(img *raftmeta.Image, shard base.ShardID, replica base.ReplicaID) {
	c.repairs.mu.Lock()
	known := c.repairs.found[shard] == replica
	c.repairs.found[shard] = replica
	c.repairs.mu.Unlock()
	if !known {
		c.host.CallRepairHooks(engine.Repair{Node: c.self, Shard: shard, Partitions: c.namesOf(img, shard)})
	}
}

// notify compares img with the previous image and with repairs.found. Events on other nodes from
// before this node started are not reported.
func (t *repairNotifier) notify(c *Node, img *raftmeta.Image) {
	for s := range img.ShardsOn(c.self) {
		for _, r := range s.Replicas {
			if r.Node == c.self && r.State == raftmeta.ReplicaDamaged {
				c.foundDamage(img, s.ID, r.ID) // found by an earlier incarnation
			}
		}
	}
	c.repairs.mu.Lock()
	found := maps.Clone(c.repairs.found)
	c.repairs.mu.Unlock()
	for id, replica := range found {
		s := img.Shard(id)
		if s != nil {
			if _, there := s.Replica(replica); there || s.Moving() {
				continue
			}
		}
		c.repairs.mu.Lock()
		delete(c.repairs.found, id)
		c.repairs.mu.Unlock()
		if s == nil {
			continue // deleted with its topic
		}
		if _, here := s.On(c.self); here {
			c.repairs.replaced.Add(1)
			c.host.CallRepairHooks(engine.Repair{Node: c.self, Shard: id, Partitions: c.namesOf(img, id), Done: true})
		}
	}
	for b := range img.Brokers() {
		if t.last == nil || !b.Replaced || t.last.Broker(b.ID) == nil {
			continue
		}
		if !t.last.Broker(b.ID).Replaced {
			c.host.CallRepairHooks(engine.Repair{Node: b.ID})
		}
		if shardsOn(t.last, uint64(b.ID)) > 0 && shardsOn(img, uint64(b.ID)) == 0 {
			c.host.CallRepairHooks(engine.Repair{Node: b.ID, Done: true})
		}
	}
	t.last = img
}

// namesOf returns the names of a shard's partitions.
func (c *Node) namesOf(img *raftmeta.Image, id base.ShardID) (all []base.TopicPartition) {
	for _, ref := range img.PartitionsOf(id) {
		if t := img.TopicByID(ref.Topic); t != nil {
			all = append(all, base.TopicPartition{Topic: t.Name, Partition: ref.Number})
		}
	}
	return all
}
